#!/bin/sh
# Generates the manual pages and shell completions from the command tree.
set -eu
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-target}
cargo build --locked --package swarm-cli
rm -rf "$target/man" "$target/completions"
mkdir -p "$target/completions"
"$target/debug/swarm" man "$target/man"
"$target/debug/swarm" completion bash >"$target/completions/swarm"
"$target/debug/swarm" completion zsh >"$target/completions/_swarm"
"$target/debug/swarm" completion fish >"$target/completions/swarm.fish"
echo "man: $(ls "$target/man" | wc -l) pages in $target/man, completions in $target/completions"
