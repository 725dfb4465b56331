#!/bin/sh
# Visits the shop forever, so that its logs and charts have data. Argument: the URL of the shop.
set -u
. "$(dirname "$0")/lib.sh"

while sleep 3; do
	# The load rises and falls every four minutes.
	phase=$(($(date +%s) / 20 % 12 - 6))
	first=$(shuf -i 100-900 -n 1)
	# Failures are expected while the user breaks the cluster.
	request "$1/" "$1/?product=[$first-$((first + ${phase#-}))]" >/dev/null 2>&1
done
