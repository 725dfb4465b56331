#!/bin/sh
# Builds, then injects random faults into a cluster and into an application. usage: chaos.sh [MINUTES [SEED [MANAGERS [PART]]]]
set -eu
cd "$(dirname "$0")/.."
. scripts/lib/build.sh

sh scripts/setup.sh hosts
if [ "${4:-}" != cluster ]; then
	sh scripts/setup.sh chaos
	sh scripts/fetch.sh moto
fi
keep_root
build_optimized
as_root "$optimized/testbed" clean
as_root "$optimized/chaos" --minutes "${1:-20}" ${2:+--seed "$2"} ${3:+--managers "$3"} ${4:+--part "$4"}
