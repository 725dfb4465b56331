#!/bin/sh
# Prints the seconds from an edit to the verdict of its tests, for five typical edits. usage: edit_to_verdict.sh [ROUNDS]
#
# The second figure adds the build of all other programs and tests. The first round of a new build folder also
# creates the incremental caches, so discard it.
set -eu
cd "$(dirname "$0")/.."
. scripts/lib/build.sh
scratch=$(mktemp -d)
edited=
trap '[ ! "$edited" ] || cp "$scratch/original" "$edited"; rm -r "$scratch"' EXIT
trap 'exit 130' HUP INT TERM

quietly() {
	"$@" >"$scratch/log" 2>&1 || { cat "$scratch/log" >&2 && exit 1; }
}

# usage: measure FILE SELECTION. Adds a statement to the first function of the file.
measure() {
	quietly build --workspace --bins --tests
	cp "$1" "$scratch/original"
	edited=$1
	sed -i "0,/^ *pub.* fn .*{\$/s//&\n    std::hint::black_box(0);/" "$1"
	grep -q black_box "$1"

	start=$(date +%s)
	quietly make unit ONLY="$2"
	verdict=$(date +%s)
	quietly build --workspace --bins --tests
	printf '%5d s %5d s  %s: %s\n' $((verdict - start)) $(($(date +%s) - start)) "$2" "$(grep -c Compiling "$scratch/log") more crates"

	cp "$scratch/original" "$1"
	edited=
}

for _ in $(seq "${1:-3}"); do
	measure agent/tasks/src/executor/docker/container_state.rs 'agent/tasks executor::'
	measure agent/gateway/src/cluster/disk_usage.rs agent/gateway
	measure manager/api/src/nodes/mod.rs 'manager/api tests::nodes'
	measure manager/core/access/src/admission/mounts.rs manager/core/access
	measure manager/core/planner/src/scheduler/filters.rs 'manager/core/planner placement::'
done
