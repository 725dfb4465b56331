#!/bin/sh
# Tests a renewal by ARI against Debian's newest Pebble, because that of Debian 12 lacks ARI. It takes about three minutes.
# With SWARM_BIN_DIR it uses the programs in that directory, including cluster-tests.
set -eu
cd "$(dirname "$0")/../.."
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
trap 'exit 130' HUP INT TERM

sh scripts/unpack_sid.sh "$scratch" pebble
export SWARM_NEWER_PEBBLE="$scratch/root/usr/bin/pebble"
# One small test target selects the features of `make test`, so both share the compiled dependencies.
[ "${SWARM_BIN_DIR:-}" ] || cargo build --locked --profile test --workspace --test state \
	--bin swarm --bin swarm-agent --bin swarm-manager --bin swarm-proxy --bin cluster-tests
sh scripts/isolated.sh "${SWARM_BIN_DIR:-target/debug}/cluster-tests" 'ACME renewal'
