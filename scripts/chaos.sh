#!/bin/sh
# Builds, then injects random faults into a cluster under write load. usage: chaos.sh [MINUTES [SEED [MANAGERS]]]
set -eu
cd "$(dirname "$0")/.."
. scripts/lib/build.sh

sh scripts/setup.sh hosts
keep_root
build_programs
as_root "$target/debug/testbed" clean
as_root "$target/debug/chaos" --minutes "${1:-15}" ${2:+--seed "$2"} ${3:+--managers "$3"}
