#!/bin/sh
# Checks format, types, lints, dependencies, import cycles, names and rustdoc. It changes no source.
set -eu
cd "$(dirname "$0")/.."
. scripts/lib/build.sh
deny_version=0.19.0
deny_dir=$target/tools/cargo-deny-$deny_version
PATH=$PATH:$deny_dir/bin

sh scripts/setup.sh web unit
{ cargo clippy --version && cargo fmt --version; } >/dev/null 2>&1 || rustup component add clippy rustfmt
if ! command -v cargo-deny >/dev/null; then
	echo "check: installing cargo-deny $deny_version into $deny_dir"
	# conda-forge's build installs in seconds, and compiling takes minutes.
	{ command -v micromamba >/dev/null && micromamba create --quiet --yes --prefix "$deny_dir" --channel conda-forge "cargo-deny=$deny_version"; } ||
		cargo install --locked --debug --root "$deny_dir" "cargo-deny@$deny_version"
fi

cargo fmt --all --check
cargo run --quiet --locked --package xtask
sh tests/system/upgrade.sh --check
sh tests/system/release.sh
cargo deny --locked check bans licenses
# It uses one core, and Cargo often leaves one idle.
sh scripts/web.sh check &
web=$!
trap wait EXIT
cargo clippy --workspace --all-targets --locked -- -D warnings
RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --locked
wait "$web"
