#!/bin/sh
# Builds release binaries and runs the benchmarks against Docker Swarm and etcd.
# usage: bench.sh [ROW]...
set -eu

cd "$(dirname "$0")/.."

if ! command -v etcd >/dev/null 2>&1 || ! command -v etcdctl >/dev/null 2>&1; then
	as_root=
	[ "$(id -u)" -eq 0 ] || as_root=sudo
	$as_root apt-get -q update
	$as_root apt-get -q install --yes --no-install-recommends etcd-server etcd-client
fi

cargo build --release --locked --workspace

# Each hollow node needs file descriptors on both ends of its connection.
ulimit -n "$(ulimit -H -n)"
# The path is absolute, because it is used inside the hosts.
target=$(cd "${CARGO_TARGET_DIR:-target}/release" && pwd)
# The timeout stops a hung run. All benchmarks together take less than half an hour.
SWARM_BIN_DIR=$target exec timeout 1800 "$target/bench" --results benchmarks/RESULTS.md "$@"
