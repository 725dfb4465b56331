#!/bin/sh
# Checks format, types, lints, dependencies, import cycles, stored formats and rustdoc. It changes no source.
set -eu
cd "$(dirname "$0")/.."
. scripts/lib/build.sh
. scripts/lib/cargo_deny.sh

sh scripts/setup.sh web unit
{ cargo clippy --version && cargo fmt --version; } >/dev/null 2>&1 || rustup component add clippy rustfmt
ensure_cargo_deny

cargo fmt --all --check
build --quiet --bins --package xtask
"$target/debug/xtask"
sh tests/system/upgrade.sh --check
sh tests/system/release.sh
sh tests/system/one_build.sh
cargo deny --locked check bans licenses
# It uses one core, and Cargo often leaves one idle.
sh scripts/web.sh check &
web=$!
trap wait EXIT
export CARGO_BUILD_WARNINGS=deny
cargo clippy --workspace --all-targets --locked
# With the settings of `cargo clippy`, rustdoc reads the crates that it has just checked. Otherwise Cargo checks them all again.
RUSTC_WORKSPACE_WRAPPER="$(rustc --print sysroot)/bin/clippy-driver" CLIPPY_ARGS='' cargo doc --workspace --no-deps --locked
wait "$web"
