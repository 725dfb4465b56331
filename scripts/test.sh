#!/bin/sh
# Sets the machine up, builds, and runs the tests of one size. usage: test.sh unit|smoke|test
#
#   ONLY=WORDS        runs the tests and checks whose name contains WORDS
#   REPEAT=N          runs everything N times
#   JOBS=N            runs N scenarios at a time
#   ALLOW_SKIPS=yes   passes although the machine lacks the prerequisite of a check
#   CHECK=yes         also runs `make check`, in the time that the checks on hosts leave
set -eu
cd "$(dirname "$0")/.."
. scripts/lib/build.sh
programs=$target/debug
flags="--repeat ${REPEAT:-1} ${JOBS:+--jobs $JOBS}"
[ "${ALLOW_SKIPS:-}" != yes ] || flags="$flags --allow-skips"
has_hosts=

run_unit() {
	sh scripts/setup.sh unit
	messages=$(step "build" build_tests)
	# shellcheck disable=SC2086 # One argument for each flag.
	printf '%s\n' "$messages" | step "run" "$programs/cluster-tests" $flags --crates --unit -- "${ONLY:-}"
}

run_smoke() {
	sh scripts/setup.sh hosts
	keep_root
	step "build the programs" build_programs
	has_hosts=yes
	step "run" run_on_hosts smoke:
}

run_test() {
	step "set up" sh scripts/setup.sh web unit hosts demo test
	keep_root
	# The downloads mostly wait for the network.
	step "download tools and build images" download &
	downloads=$!
	step "build the web UI" sh scripts/web.sh
	[ "${ONLY:-}" ] || step "test the web UI" sh scripts/web.sh test
	# A test runs `cargo metadata`, which must download nothing as root.
	cargo fetch --locked
	if [ "${ONLY:-}" ]; then
		step "build the programs" build_programs
	else
		step "build the programs" build_optimized
		programs=$optimized
	fi
	wait "$downloads" || [ "${ALLOW_SKIPS:-}" = yes ] || {
		echo "test: a download has failed, see above. ALLOW_SKIPS=yes runs the checks that do not need it." >&2
		exit 1
	}
	has_hosts=yes
	compile_in_idle_time | step "run" run_on_hosts --crates -- "${ONLY:-}"
	[ ! "${CHECK:-}" ] || grep -q 'make check$' "$steps"
}

# A background command would ignore SIGINT. A failed download does not stop the others.
download() {
	result=0
	env --default-signal sh scripts/fetch.sh oldest-docker newest-docker sshd ntfy balancers python-clients dockerode restic moto || result=$?
	[ "$result" -le 1 ] || return "$result"
	# shellcheck disable=SC2046 # One argument for each image.
	env --default-signal sh examples/images.sh --make $(ls examples/images) && return "$result"
}

# Prints Cargo's messages for the runner.
build_tests() {
	build_programs --tests --message-format json-render-diagnostics
}

# The scenarios need only the programs, so the other tests compile beside them.
compile_in_idle_time() (
	cargo() { nice -n 19 cargo "$@"; }
	step "build the tests" build_tests
	[ ! "${CHECK:-}" ] || step "make check" nice -n 19 sh scripts/check.sh >&2
)

run_on_hosts() {
	# Each container starts several Go programs, and these settings save a third of their CPU time.
	export GOGC=400 GOMAXPROCS=1
	# shellcheck disable=SC2086 # One argument for each flag.
	SWARM_BIN_DIR=$programs sh scripts/isolated.sh "$programs/cluster-tests" $flags "$@"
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
"run_$1"
