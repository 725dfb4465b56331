#!/bin/bash
# Runs rustc for Cargo, and compiles incrementally only the crates that already have a cache.
#
# A new cache costs a fifth more CPU time, and only pays after an edit. CARGO_INCREMENTAL=0 would save that too, but Cargo counts it as
# another profile, so the next selection of tests would compile all crates again.
arguments=()
while [ $# -gt 0 ]; do
	if [[ $1 == -C && ${2:-} == incremental=* ]] && ! compgen -G "${2#incremental=}/$CARGO_CRATE_NAME-*" >/dev/null; then
		shift 2
	else
		arguments+=("$1")
		shift
	fi
done
exec "${arguments[@]}"
