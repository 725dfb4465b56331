#!/bin/sh
# Fails if RustSec or npm has an advisory for a locked dependency. It needs the network, so `make check` does not run it.
set -eu
cd "$(dirname "$0")/.."
. scripts/lib/build.sh
. scripts/lib/cargo_deny.sh

sh scripts/setup.sh web
ensure_cargo_deny

# A finding of the first tool must not hide those of the second.
status=0
cargo deny --locked check advisories || status=1
# The UI bundles packages that npm counts as development dependencies.
for folder in web web/type-generator; do
	(cd "$folder" && npm audit --package-lock-only --include dev) || status=1
done
exit "$status"
