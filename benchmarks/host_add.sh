#!/bin/sh
# Adds five Debian hosts that have Docker, in turn at once and one after the other. Prints "together|serial MILLISECONDS" for each run.
# usage: host_add.sh DIRECTORY_OF_PROGRAMS ROUNDS
set -eu
cd "$(dirname "$0")/.."
[ "${SWARM_ISOLATED:-}" ] || exec sh scripts/isolated.sh sh benchmarks/host_add.sh "$@"
. tests/system/hosts_lib.sh

programs=$1

swarm() { laptop swarm "$@" >"$work/output" 2>&1 </dev/null || fail "$(cat "$work/output")"; }
# Both create three managers and two workers.
together() { swarm host add ops@h1 ops@h2 ops@h3 ops@h4 ops@h5; }
serial() {
	swarm host add ops@h1
	for number in 2 3; do swarm --context swarm host add --role manager "ops@h$number"; done
	for number in 4 5; do swarm --context swarm host add "ops@h$number"; done
}

boot_hosts docker docker docker docker docker >/dev/null
for _ in $(seq "$2"); do
	for mode in together serial; do
		sync --file-system "$work"
		started_at=$(date +%s%3N)
		$mode
		echo "$mode $(($(date +%s%3N) - started_at))"
		[ "$(on 1 'swarm node ls' | grep -c Ready)" -eq 5 ] || fail "the swarm does not have five nodes"
		purges=
		for number in $numbers; do
			install packaging/install.sh "$work/h$number/root/"
			on "$number" '/install.sh --purge' >"$work/h$number/purge.log" 2>&1 &
			purges="$purges $!"
		done
		for purge in $purges; do wait "$purge" || fail "$(cat "$work"/h?/purge.log)"; done
		rm -r "$work/.docker"
	done
done
