# Finds what a filter of tests can select, before anything is built. Sourced in the root of the repository.
#
# A test of a crate has a name like `manager/core/planner drain::a_task_moves`, and a check on hosts one like `smoke: a drain moves the tasks`.
# shellcheck shell=sh

list_crates() {
	sed -n '/^members = /,/^]/s/^ *"\(.*\)",/\1/p' Cargo.toml
}

# Matches the directories of the crates that a whole `make test` leaves to `make unit` and `make test-all`: the tools for development, and
# the two largest suites. Those run in memory, so they say nothing about this machine.
later_crate_pattern='^\(tests\|benchmarks\|manager/api\|manager/core/planner\)\(/\|$\)'

# usage: starts_with_crate FILTER. Succeeds for `agent` and for `agent worker::`, and fails for `agent restarts: a task survives`.
starts_with_crate() {
	! names_only_checks "$1" && list_crates | grep -qxF -- "${1%% *}"
}

# The name of a test has one space, and its colons come in pairs.
names_only_checks() {
	case $1 in *" "*" "* | *": "* | *[!:]:) true ;; *) false ;; esac
}

# usage: select_crates FILTER. Prints the directories of the crates that can have a test with such a name.
select_crates() (
	names_only_checks "$1" && exit
	if starts_with_crate "$1"; then
		echo "${1%% *}"
		exit
	fi

	# Each module and each function of a name occurs in the sources of its crate.
	set -f
	for crate in $(list_crates); do
		for word in $(printf '%s' "$1" | tr : ' '); do
			case $crate in *"$word"*) continue ;; esac
			case $word in */*) continue 2 ;; esac
			# The folder of a program also holds other crates.
			grep -rqsF --include '*.rs' -- "$word" "$crate/src" "$crate/tests" "$crate/cluster" || continue 2
		done
		echo "$crate"
	done
)
