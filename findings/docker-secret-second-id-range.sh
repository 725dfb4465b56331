#!/bin/sh
# dockerd 20.10.24+dfsg1-1+deb12u2 (Debian 12): with userns-remap and two ranges in /etc/subuid, a secret whose uid lies in the second range
# belongs to nobody in its task. The task itself can give a file that owner.
#
# Observed: the owners 499 for uid=499, 65534 for uid=1000, and 1000 after a chown. Needs Debian 12, root, the docker CLI, containerd and a
# static busybox.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mkdir image
cp "$(command -v busybox)" image
echo '{"userns-remap": "daemon"}' >daemon.json
printf 'daemon:%s\n' 500000:500 200000:65036 >ranges
apt-get -qq -o APT::Sandbox::User="$(id -un)" download docker.io=20.10.24+dfsg1-1+deb12u2
dpkg-deb --extract ./*.deb root

PATH="$dir/root/usr/sbin:$PATH" DOCKER_HOST=unix:///run/docker.sock \
	unshare --mount --net --pid --fork --kill-child --mount-proc sh -eu >observed <<'END'
mount -t tmpfs run /run
for file in subuid subgid; do mount --bind ranges /etc/$file; done
ip link set lo up
dockerd --config-file daemon.json --data-root /run/data --storage-driver vfs --bridge none --iptables=false 2>log &
timeout 60 sh -c 'until docker version >/dev/null 2>&1; do sleep 1; done'
{
	docker swarm init --advertise-addr 127.0.0.1
	image=$(tar -cC image . | docker import -)
	for name in first second; do echo text | docker secret create $name -; done
	timeout 60 docker service create --name app --no-resolve-image --stop-grace-period 0s \
		--secret source=first,target=/first,uid=499 --secret source=second,target=/second,uid=1000 "$image" /busybox sleep 600
} >/dev/null
docker exec "$(docker ps -q)" /busybox sh -c '/busybox chown 1000 /busybox; /busybox stat -c %u /first /second /busybox'
docker swarm leave --force >/dev/null
END
diff - observed <<'END'
499
65534
1000
END
cat observed
