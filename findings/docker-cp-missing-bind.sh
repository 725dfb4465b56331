#!/bin/sh
# dockerd 20.10.24+dfsg1-1+deb12u2 (Debian 12): once the source of a bind is gone, `docker cp` says that an unrelated file of the stopped
# container does not exist. The file is intact, and `docker export` has it.
#
# Observed: "kept" from cp, then "No such container:path" from cp and "kept" from export.
# Needs Debian 12, root, containerd and a static busybox.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mkdir image
echo '{}' >daemon.json
cp "$(command -v busybox)" image
apt-get -qq -o APT::Sandbox::User="$(id -un)" download docker.io=20.10.24+dfsg1-1+deb12u2
dpkg-deb --extract ./*.deb root

PATH="$dir/root/usr/sbin:$dir/root/usr/bin:$PATH" DOCKER_HOST=unix:///run/docker.sock \
	unshare --mount --net --pid --fork --kill-child --mount-proc sh -eu >observed <<'END'
mount -t tmpfs run /run
dockerd --config-file daemon.json --data-root /run/data --storage-driver vfs --bridge none --iptables=false 2>log &
timeout 60 sh -c 'until docker version >/dev/null 2>&1; do sleep 1; done'
image=$(tar -cC image . | docker import -)
touch /run/setting
docker run --name app --network none --mount type=bind,src=/run/setting,dst=/setting "$image" /busybox sh -c 'echo kept >/file'
docker cp app:/file - | tar -xO
rm /run/setting
docker cp app:/file - 2>&1 | grep -o 'No such container:path'
docker export app | tar -xO file
END
diff - observed <<'END'
kept
No such container:path
kept
END
cat observed
