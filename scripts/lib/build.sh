# Builds the programs for the demo and the tests, and times the steps of a run. Sourced in the root of the repository.
# shellcheck shell=sh

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR="$target"
mkdir -p "$target"
steps=$target/steps.$$

# usage: build CARGO_ARGUMENT... The arguments select packages, and their `--bins` or `--tests`. The package in tests/features gives each
# selection the same features, so no crate compiles twice.
build() {
	cargo build --locked --package swarm-features "$@"
}

# Builds what the hosts of the demo run, and the packages in the arguments.
build_cluster() {
	build --bins --package swarm-cli --package swarm-agent --package swarm-manager --package swarm-proxy --package swarm-testkit "$@"
}

# Builds what the checks on hosts run.
build_programs() {
	build_cluster --package swarm-backup --package swarm-tests "$@"
}

# For a run that is no part of a loop of edits. A wrapper of the user, such as sccache, stays.
create_no_incremental_caches() {
	export RUSTC_WRAPPER="${RUSTC_WRAPPER:-$PWD/scripts/lib/rustc_without_new_cache.sh}"
}

# usage: package_in CRATE_DIRECTORY
package_in() {
	sed -n '/^name = /{s/.*"\(.*\)"/\1/p;q}' "$1/Cargo.toml"
}

# usage: build_test CRATE_DIRECTORY NAME. Builds an integration test, and prints its path.
build_test() {
	messages=$(build --package "$(package_in "$1")" --test "$2" --message-format json-render-diagnostics) || return
	printf '%s\n' "$messages" | sed -n "s,.*/$1/tests/$2/main.rs\".*\"executable\":\"\([^\"]*\)\".*,\1,p" | grep .
}

# usage: run_ignored_tests CRATE_DIRECTORY NAME [FILTER]... `cargo test --package` would compile all crates again with other features.
run_ignored_tests() (
	program=$(build_test "$1" "$2") && cd "$1" && shift 2 && "$program" --ignored --nocapture "$@"
)

# Builds with an optimized manager and simulation into $optimized. The programs are copied, because the next build restores the others.
# An unchanged copy stays, because a test that runs meanwhile starts its own program again.
optimized=$target/optimized
build_optimized() {
	build_programs --package swarm-simulation --config .config/optimized.toml && (
		cd "$target/debug" &&
			install --compare -D -t "$optimized" swarm swarm-agent swarm-manager swarm-proxy swarm-backup swarm-simulation testbed \
				cluster-tests chaos
	)
}

# Gets the tools and images of the checks on hosts. A background command would ignore SIGINT.
# A failed download does not stop the others.
download_for_checks() {
	result=0
	env --default-signal sh scripts/fetch.sh oldest-docker newest-docker sshd ntfy balancers python-clients dockerode oidc-provider restic moto || result=$?
	[ "$result" -le 1 ] || return "$result"
	# Only `make test-long` and the benchmarks need these.
	images=$(ls examples/images | grep -vx 'galera\|haproxy\|ledgers\|patroni\|redis\|tomcat\|wordpress')
	# shellcheck disable=SC2086 # One argument for each image.
	env --default-signal sh examples/images.sh --make $images && return "$result"
}

# usage: replay_seed SEED. It shares the build of the tests, so that an edit compiles quickly.
replay_seed() {
	build --bins --package swarm-simulation && "$target/debug/swarm-simulation" --seed "$1"
}

# usage: search_seeds FIRST..END. It optimizes all crates, which takes longer than CI has and pays after some dozens of seeds.
search_seeds() {
	build --profile search --bins --package swarm-simulation && "$target/search/swarm-simulation" --seeds "$1"
}

as_root() {
	if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo --preserve-env env "PATH=$PATH:/usr/sbin" "$@"; fi
}

# Renews sudo's permission while this script runs, so that no prompt for a password follows a long build.
keep_root() {
	[ "$(id -u)" -ne 0 ] || return 0
	while sleep 30 && kill -0 $$ && sudo --non-interactive true; do :; done >/dev/null 2>&1 &
}

# Prints the time and the CPU time of the whole machine, in seconds.
read_clocks() {
	echo "$(date +%s) $(awk '/^cpu / { print int(($2 + $3 + $4 + $7 + $8) / 100) }' /proc/stat)"
}

# usage: step NAME COMMAND... Runs the command, and records its times and its result. `set -e` has no effect in a function that it calls.
step() (
	# With a trap the shell waits for the cleanup of its command.
	trap 'exit 130' HUP INT TERM
	name=$1
	shift
	echo "==> $name" >&2
	start=$(read_clocks)
	code=0
	"$@" || code=$?
	[ "$code" -eq 0 ] || name="$name: FAILED"
	echo "$start $(read_clocks)" | awk -v name="$name" '{ printf "%6d s %6d s  %s\n", $3 - $1, $4 - $2, name }' >>"$steps"
	exit "$code"
)

print_steps() {
	[ -e "$steps" ] || return 0
	printf '\nThe slowest steps, with their time and the CPU time of the machine. Steps overlap.\n'
	sort --numeric-sort --reverse "$steps"
	rm "$steps"
}
