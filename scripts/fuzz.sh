#!/bin/sh
# Runs the fuzz targets in turn, and stops at the first failure. usage: fuzz.sh [TARGET [MINUTES]]
#
# It needs cargo-fuzz and a C++ compiler. FUZZ_FLAGS=--dev builds without optimization.
set -eu
cd "$(dirname "$0")/.."
command -v cargo-fuzz >/dev/null || {
	echo "fuzz: cargo-fuzz is missing; run: cargo install --locked cargo-fuzz" >&2
	exit 1
}
cp Cargo.lock fuzz/
for target in ${1:-$(cargo fuzz list)}; do
	corpus=fuzz/corpus/$target
	mkdir -p "$corpus"
	if [ "$target" = compose ]; then
		for file in examples/*/stack.yml; do cp "$file" "$corpus/$(basename "${file%/*}")"; done
	fi
	# Sanitizers need a nightly compiler. libFuzzer adds new inputs only to the first directory.
	cargo fuzz run --sanitizer none "${FUZZ_FLAGS:---debug-assertions}" "$target" "$corpus" "fuzz/seeds/$target" -- \
		-max_total_time=$((${2:-5} * 60)) -timeout=20 -print_final_stats=1
done
