#!/bin/sh
# Compose 5.5.1 and `docker stack config` 29.5.2 rewrite an unquoted date in `environment` in the format of a Go time, without a warning.
#
# Observed: `2024-02-01` becomes `2024-02-01 00:00:00 +0000 UTC`. Needs micromamba.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create -q -y -p "$dir/tools" -c conda-forge docker-cli=29.5.2 docker-compose=5.5.1 >/dev/null

echo 'services: {a: {image: x, environment: {API_VERSION: 2024-02-01}}}' >a.yml
{
	echo "stack: $(tools/bin/docker stack config -c a.yml | sed -n 's/ *API_VERSION: //p')"
	echo "compose: $(tools/bin/docker-compose -p a -f a.yml config | sed -n 's/ *API_VERSION: //p')"
} >observed
diff - observed <<'END'
stack: 2024-02-01 00:00:00 +0000 UTC
compose: 2024-02-01 00:00:00 +0000 UTC
END
cat observed
