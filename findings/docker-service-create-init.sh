#!/bin/sh
# Docker CLI 28.2.2 with dockerd 20.10.24 (Debian 12): `docker service create` without --init sends "Init": false, which overrides
# "init": true of daemon.json. `docker run` and `docker stack deploy` leave the choice to the engine.
#
# Observed: process 1 is docker-init in a plain container and in the task of a stack, and busybox in the task of `service create`. Needs
# root, dockerd with docker-init, the docker CLI and a static busybox.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mkdir image
cp "$(command -v busybox)" image
echo '{"init": true}' >daemon.json
cat >stack.yml <<'END'
services:
  app: {image: app, command: [/busybox, sleep, "600"], networks: [host], stop_grace_period: 0s}
networks:
  host: {external: true}
END

DOCKER_HOST=unix:///run/docker.sock unshare --mount --net --pid --fork --kill-child --mount-proc sh -eu >observed <<'END'
mount -t tmpfs run /run
ip link set lo up
dockerd --config-file daemon.json --data-root /run/data --storage-driver vfs --bridge none --iptables=false 2>log &
timeout 60 sh -c 'until docker version >/dev/null 2>&1; do sleep 1; done'
{
	docker swarm init --advertise-addr 127.0.0.1
	tar -cC image . | docker import - app
	timeout 60 docker stack deploy --detach=false --resolve-image never --compose-file stack.yml stack
	timeout 60 docker service create --name created --no-resolve-image --stop-grace-period 0s app /busybox sleep 600
} >/dev/null
docker run --rm app /busybox cat /proc/1/comm
for name in stack_app created; do docker exec "$(docker ps -q --filter name=$name)" /busybox cat /proc/1/comm; done
docker swarm leave --force >/dev/null
END
diff - observed <<'END'
docker-init
docker-init
busybox
END
cat observed
