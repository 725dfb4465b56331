#!/bin/sh
# Traefik 3.7.1 connects to the engine in DOCKER_HOST even if --providers.swarm.endpoint names another one. In the docker CLI an explicit
# flag wins over the variable.
#
# Observed: with both set, the provider dials only the socket of the variable. Needs micromamba.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create -q -y -p "$dir/traefik" -c conda-forge traefik=3.7.1 >/dev/null

# Neither socket exists, so the log names the one that Traefik dials.
dialed() {
	DOCKER_HOST=$1 timeout 10 traefik/bin/traefik --global.checknewversion=false --entrypoints.web.address=127.0.0.1:0 \
		--providers.swarm.endpoint="unix://$dir/flag.sock" | grep -oE '(flag|variable)\.sock' | sort -u
}
{
	echo "without DOCKER_HOST: $(dialed '')"
	echo "with DOCKER_HOST: $(dialed "unix://$dir/variable.sock")"
} >observed
diff - observed <<'END'
without DOCKER_HOST: flag.sock
with DOCKER_HOST: variable.sock
END
cat observed
