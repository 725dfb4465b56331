#!/bin/sh
# Compose 5.5.1 sometimes reports a cycle in an `extends` chain that has none, if two files use the same names for their services.
#
# Observed: the same command on the same files succeeds in some runs and fails in others. Needs micromamba.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create -q -y -p "$dir/tools" -c conda-forge docker-compose=5.5.1 >/dev/null

echo 'services: {a: {extends: {file: base.yml, service: b}}, b: {extends: a}}' >a.yml
echo 'services: {a: {image: x}, b: {extends: a}}' >base.yml
for _ in $(seq 100); do
	{ tools/bin/docker-compose -p a -f a.yml config -q 2>&1 && echo accepted; } | head -n 1
done | LC_ALL=C sort -u >observed
diff - observed <<'END'
Circular reference:
accepted
END
cat observed
