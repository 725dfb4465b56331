#!/bin/sh
# In Compose 5.5.1, the `.env` of an included file fills a variable without a value only in the list form of `environment`.
#
# Observed: alone, the file gives LIST, MAP and the build argument ARG their values. Included, it gives one only to LIST. Needs micromamba.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create -q -y -p "$dir/tools" -c conda-forge docker-compose=5.5.1 >/dev/null

mkdir part
printf '%s=set\n' LIST MAP ARG >part/.env
echo 'include: [part/b.yml]' >a.yml
cat >part/b.yml <<'END'
services:
  a: {image: x, environment: [LIST]}
  b: {image: x, environment: {MAP: null}}
  c: {build: {context: ., args: [ARG]}}
END
for file in part/b.yml a.yml; do tools/bin/docker-compose -p a -f "$file" config | sed -n 's/: set$//p' | xargs; done >observed
printf 'LIST MAP ARG\nLIST\n' | diff - observed
cat observed
