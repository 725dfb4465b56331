#!/bin/sh
# Builds and runs tests. usage: test.sh [unit]
#
# `unit` runs those that need neither root nor daemons. ONLY=WORDS runs the tests and checks whose name contains WORDS,
# REPEAT=N runs everything N times.
set -eu
cd "$(dirname "$0")/.."
only=${ONLY:-}
rounds=$(seq "${REPEAT:-1}")
results=target/test-results
mkdir -p "$results"

# Incremental compilation pays off only in a tree that is rebuilt often.
ls target/debug/incremental/* >/dev/null 2>&1 || export CARGO_INCREMENTAL="${CARGO_INCREMENTAL:-0}"

# Runs a command, prints its output, and saves the output and the exit code under a name.
run() {
	name=$1
	shift
	{
		code=0
		"$@" 2>&1 || code=$?
		echo "$code" >"$results/$name.code"
	} | tee "$results/$name"
}

if cargo nextest --version >/dev/null 2>&1; then
	nextest=yes
fi

unit() {
	if [ "${nextest:-}" ]; then
		run crates cargo nextest run --workspace --locked --no-tests pass --profile unit "$only"
	else
		run crates cargo test --workspace --locked --no-fail-fast --lib --bins "$only" -- --skip as_root_
	fi
}

everything() {
	# Checks on hosts mostly wait for daemons, so they run in parallel with the other tests.
	run hosts sh scripts/isolated.sh target/debug/cluster-tests "$only" &
	if [ "${nextest:-}" ]; then
		# The extra thread is for the simulation; see .config/nextest.toml.
		run crates sh scripts/isolated.sh cargo nextest run --workspace --locked --no-tests pass \
			--test-threads "$(($(nproc) + 1))" "$only"
	else
		run crates sh scripts/isolated.sh cargo test --workspace --locked --no-fail-fast "$only"
	fi
	wait
}

build() {
	sh scripts/web.sh || return
	# Always builds the whole workspace with tests. Different features would compile shared crates twice.
	cargo build --profile test --workspace --locked --bins --tests || return
	[ ! "$only" ] || return 0
	cargo build --profile test --workspace --locked --bin swarm-manager --test worlds --config .config/optimized.toml || return
	# The binaries are copied, because the next build restores the unoptimized ones.
	export SWARM_BIN_DIR="$PWD/target/optimized"
	install -D -t "$SWARM_BIN_DIR" target/debug/swarm target/debug/swarm-agent target/debug/swarm-manager target/debug/swarm-proxy \
		target/debug/swarm-simulation target/debug/testbed
}

# Lists each failure with the command that repeats it. Succeeds if there is none.
summarize() {
	failed=0
	for name in "$@"; do
		grep -h '^ *Summary' "$results/$name" || tail -n 1 "$results/$name"
		[ "$(cat "$results/$name.code")" -eq 0 ] || failed=1
	done
	sed -n '/^ *Summary/,$ s/^ *[A-Z][A-Z-]* *\[[^]]*\] *\(([^)]*) *\)\{0,1\}[^ ]* \([^ ]*\)$/\2/p' "$results/crates" | sort -u |
		while read -r test; do printf "FAILED: %s\n    make test ONLY='%s'\n" "$test" "$test"; done
	[ "$1" = crates ] || grep -A 1 '^FAILED' "$results/hosts" || true
	return "$failed"
}

status=0
if [ "${1:-}" = unit ]; then
	for _ in $rounds; do
		unit
		summarize crates || status=1
	done
	exit "$status"
fi

# The example images wait for package downloads, so they are built in the background.
sh examples/images.sh --make $(ls examples/images) &
images=$!
build || {
	wait "$images" || true
	exit 1
}
wait "$images" || {
	echo "test: the images of the examples could not be built, see above" >&2
	exit 1
}

# Kills any running checks on hosts and removes their testbeds. unshare ignores SIGTERM and SIGINT.
clean_up() {
	pkill -KILL --pgroup 0 unshare || true
	sh scripts/isolated.sh "$PWD/target/debug/testbed" clean
}
trap clean_up EXIT
trap 'trap "" TERM; pkill -KILL --pgroup 0 unshare; kill 0; wait; exit 130' HUP INT TERM
for _ in $rounds; do
	everything
	summarize hosts crates || status=1
done
exit "$status"
