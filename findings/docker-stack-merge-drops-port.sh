#!/bin/sh
# `docker stack config` 29.5.2 drops the TCP port of a service that publishes one number for TCP and UDP, once a second file names that
# service. The second file needs no `ports`.
#
# Observed: only 53/udp remains. Compose 5.5.1 keeps both. Needs micromamba.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create -q -y -p "$dir/tools" -c conda-forge docker-cli=29.5.2 docker-compose=5.5.1 >/dev/null

echo 'services: {dns: {image: x, ports: ["53:53/tcp", "53:53/udp"]}}' >base.yml
echo 'services: {dns: {user: a}}' >over.yml
protocols() { sed -n 's/ *protocol: //p' | xargs; }
{
	echo "stack, one file: $(tools/bin/docker stack config -c base.yml | protocols)"
	echo "stack, two files: $(tools/bin/docker stack config -c base.yml -c over.yml | protocols)"
	echo "compose, two files: $(tools/bin/docker-compose -p a -f base.yml -f over.yml config | protocols)"
} >observed
diff - observed <<'END'
stack, one file: tcp udp
stack, two files: udp
compose, two files: tcp udp
END
cat observed
