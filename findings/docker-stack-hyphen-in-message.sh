#!/bin/sh
# `docker stack config` 29.5.2 replaces a variable that is set with a part of its error message, if that message has a hyphen.
#
# Observed: with NAME=alice, `${NAME:?must be non-empty}` gives `empty`. Compose 5.5.1 gives `alice`. Needs micromamba.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create -q -y -p "$dir/tools" -c conda-forge docker-cli=29.5.2 docker-compose=5.5.1 >/dev/null

cat >a.yml <<'END'
services: {a: {image: x, user: "${NAME:?must be non-empty}"}}
END
export NAME=alice
{
	echo "stack: $(tools/bin/docker stack config -c a.yml | sed -n 's/ *user: //p')"
	echo "compose: $(tools/bin/docker-compose -p a -f a.yml config | sed -n 's/ *user: //p')"
} >observed
diff - observed <<'END'
stack: empty
compose: alice
END
cat observed
