#!/bin/sh
# `docker compose config` 5.5.1 writes a value that starts with a line feed and a space as a block without an indentation indicator.
#
# Observed: Compose reads its own output as another value, and "\n b" becomes "\nb". Needs micromamba.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create -q -y -p "$dir/tools" -c conda-forge docker-compose=5.5.1 >/dev/null

printf '%s\n' 'services: {a: {image: x, environment: {A: "\n b"}}}' >a.yml
tools/bin/docker-compose -p a -f a.yml config >b.yml
for file in a.yml b.yml; do
	tools/bin/docker-compose -p a -f "$file" config --format json | sed -n "s/ *\"A\":/$file:/p"
done >observed
diff - observed <<'END'
a.yml: "\n b"
b.yml: "\nb"
END
cat observed
