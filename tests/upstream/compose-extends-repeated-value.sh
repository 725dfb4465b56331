#!/bin/sh
# Compose 5.5.1 ignores a variable of a service if it repeats a value that its `extends` chain has overridden before.
#
# Observed: the chain one, two, one ends with two. The chain one, two, three ends with three. Needs micromamba.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create -q -y -p "$dir/tools" -c conda-forge docker-compose=5.5.1 >/dev/null

cat >a.yml <<'END'
services:
  a: {image: x, environment: {LEVEL: one}}
  b: {extends: a, environment: {LEVEL: two}}
  c: {extends: b, environment: {LEVEL: one}}
  d: {extends: b, environment: {LEVEL: three}}
END
tools/bin/docker-compose -p a -f a.yml config | sed -n 's/ *LEVEL: //p' | xargs >observed
echo 'one two two three' | diff - observed
cat observed
