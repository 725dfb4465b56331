#!/bin/sh
# Checks that the demo and the selections of tests build parts of one whole, so that no crate compiles twice. It compiles nothing.
set -eu
cd "$(dirname "$0")/../.."
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
CARGO_TARGET_DIR=$scratch/target
. scripts/lib/build.sh
. scripts/lib/selection.sh

# This compiler answers Cargo's questions, and fails on the first crate.
export RUSTC_WRAPPER="$scratch/rustc"
install /dev/stdin "$RUSTC_WRAPPER" <<'END'
#!/bin/sh
case "$*" in *--emit=*) exit 1 ;; *) exec "$@" ;; esac
END

fail() {
	echo "one build: $*" >&2
	exit 1
}

# Before it starts, Cargo creates a directory PACKAGE/HASH for each unit of the build. The hash covers the features and the options.
list_units() {
	rm -rf "$target/debug"
	"$@" >"$scratch/output" 2>&1 || true
	find "$target/debug/build" -mindepth 2 -maxdepth 2 -printf '%P\n' | tr / - | sort >"$scratch/units"
	[ -s "$scratch/units" ] || fail "$(cat "$scratch/output")"
}

# usage: expect_part BUILD_COMMAND...
expect_part() {
	list_units "$@"
	others=$(comm -13 "$scratch/whole" "$scratch/units" | paste -s -d ' ')
	[ ! "$others" ] || fail "\`$*\` compiles these again; does tests/features/Cargo.toml miss a feature? $others"
}

# usage: expect_none PATTERN. Looks at the packages of the last build.
expect_none() {
	! grep -E "^($1)-[0-9a-f]+$" "$scratch/units" || fail "this build should not need the packages above"
}

# usage: expect_crates FILTER DIRECTORY
expect_crates() {
	[ "$(select_crates "$1")" = "$2" ] || fail "ONLY='$1' builds: $(select_crates "$1")"
}

list_units build --workspace --bins --tests
mv "$scratch/units" "$scratch/whole"

expect_part build_programs
expect_part build_cluster
expect_none 'rustic_core|swarm-backup'
expect_part build --bins --package swarm-test-runner
expect_none 'swarm-types|tokio'
expect_part build --tests --package swarm-planner
expect_none 'swarm-manager|swarm-agent|swarm-cli|tokio'
expect_part build --tests --package swarm-tasks
expect_none 'swarm-agent|swarm-gateway'
expect_part build --tests --package swarm-api
expect_none 'swarm-manager|swarm-raft|openraft'

expect_crates manager/core/planner manager/core/planner
expect_crates 'agent/tasks worker::' agent/tasks
expect_crates 'manager recovery::' manager
expect_crates manager/api manager/api
expect_crates worlds_heal_from_seed tests/simulation
expect_crates 'agent restarts: a task survives' ''
expect_crates smoke: ''

# A crate that the list misses would pass without running its tests.
members=$(cargo tree --locked --workspace --depth 0 --prefix none | grep -c .)
[ "$(select_crates '' | wc -l)" -eq "$members" ] || fail "a whole run misses a crate; give each member of Cargo.toml a line and a comma"
