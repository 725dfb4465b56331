#!/bin/sh
# Sets the machine up, builds, and runs the tests of one size. usage: test.sh unit|test|test-all
#
#   ONLY=WORDS        builds and runs only the tests and checks whose name contains WORDS; a crate's directory selects that crate
#   REPEAT=N          runs everything N times
#   JOBS=N            runs N scenarios at a time
#   ALLOW_SKIPS=yes   passes although the machine lacks the prerequisite of a check
#   CHECK=yes         also runs `make check`, in the time that the checks on hosts leave
#   AFTER_TEST=yes    lets test-all leave out what `make test` runs
set -eu
cd "$(dirname "$0")/.."
. scripts/lib/build.sh
. scripts/lib/selection.sh
programs=$target/debug
runner=crate-tests
has_hosts=

# A shell completes the name of a directory with a slash.
filter=${ONLY:-}
! starts_with_crate "${filter%/}" || filter=${filter%/}
crates=$(select_crates "$filter")
[ "$filter" ] || create_no_incremental_caches

flags="--repeat ${REPEAT:-1} ${JOBS:+--jobs $JOBS} ${crates:+--crates}"
[ "${ALLOW_SKIPS:-}" != yes ] || flags="$flags --allow-skips"

run_unit() {
	sh scripts/setup.sh unit
	step "build the runner" build --bins --package swarm-test-runner

	# shellcheck disable=SC2086 # One argument for each flag.
	compile_in_idle_time | step "run" "$programs/$runner" $flags --sizes unit -- "$filter"
}

run_test() {
	step "set up" sh scripts/setup.sh unit hosts
	keep_root
	build_selected_programs

	[ "$filter" ] || crates=$(echo "$crates" | grep -v "$later_crate_pattern")
	run_on_hosts unit,test
}

run_test_all() {
	export SWARM_ALL_CASES=yes
	step "set up" sh scripts/setup.sh web unit hosts demo test
	keep_root
	# The downloads mostly wait for the network.
	step "download tools and build images" download_for_checks &
	downloads=$!

	step "build the web UI" sh scripts/web.sh
	if [ "$filter" ]; then
		build_selected_programs
	else
		step "test the web UI" sh scripts/web.sh test
		[ "${AFTER_TEST:-}" != yes ] || test_later_crates
		step "optimize the manager and the simulation" build_optimized
		programs=$optimized
		runner=cluster-tests
	fi

	wait "$downloads" || [ "${ALLOW_SKIPS:-}" = yes ] || {
		echo "test: a download has failed, see above. ALLOW_SKIPS=yes runs the checks that do not need it." >&2
		exit 1
	}
	if [ "${AFTER_TEST:-}" = yes ]; then
		run_on_hosts test-all
	elif [ "$filter" ]; then
		run_on_hosts unit,test,test-all,test-long
	else
		run_on_hosts unit,test,test-all
	fi
}

# Runs the short tests that `make test` leaves out.
test_later_crates() (
	crates=$(echo "$crates" | grep "$later_crate_pattern")
	CHECK=
	step "build the runner" build --bins --package swarm-test-runner
	run_on_hosts unit,test
)

# Cargo builds the programs of a crate with its tests. Only the checks on hosts run all programs.
build_selected_programs() {
	if starts_with_crate "$filter"; then
		step "build the runner" build --bins --package swarm-test-runner --package swarm-testkit
	else
		step "build the programs" build_programs
		runner=cluster-tests
	fi
}

# Prints Cargo's messages for the runner, which runs what is built while the rest compiles.
compile_in_idle_time() (
	cargo() { nice -n 19 cargo "$@"; }
	for crate in $crates; do set -- "$@" --package "$(package_in "$crate")"; done

	[ ! "$crates" ] || step "build the tests" build --tests --message-format json-render-diagnostics "$@"
	[ ! "${CHECK:-}" ] || step "make check" nice -n 19 sh scripts/check.sh >&2
)

# usage: run_on_hosts SIZES
run_on_hosts() {
	# A test runs `cargo metadata`, which must download nothing as root.
	cargo fetch --locked
	# Each container starts several Go programs, and these settings save a third of their CPU time.
	export GOGC=400 GOMAXPROCS=1
	has_hosts=yes

	# shellcheck disable=SC2086 # One argument for each flag.
	compile_in_idle_time |
		step "run" env "SWARM_BIN_DIR=$programs" sh scripts/isolated.sh "$programs/$runner" $flags --sizes "$1" -- "$filter"
}

finish() {
	status=$?
	[ ! "$has_hosts" ] || sh scripts/isolated.sh "$programs/testbed" clean
	[ ! "${downloads:-}" ] || wait "$downloads" 2>/dev/null || true
	print_steps
	exit "$status"
}
trap finish EXIT
trap 'exit 130' HUP INT TERM
"run_$(echo "$1" | tr - _)"
[ ! "${CHECK:-}" ] || grep -q 'make check$' "$steps"
