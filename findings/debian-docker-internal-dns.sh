#!/bin/sh
# dockerd 20.10.24+dfsg1-1+deb12u2 (Debian 12): a container on an internal network cannot use the name server of its `--dns`, although
# that server is on the same network. The package before it, deb12u1, reports the same version of Docker and asks that server.
#
# Observed: 192.0.2.7 from deb12u1, and SERVFAIL from deb12u2. Needs Debian 12, root, the docker CLI, containerd and a static busybox.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mkdir image
echo '{}' >daemon.json
cp "$(command -v busybox)" image

for revision in deb12u1+b6 deb12u2; do
	apt-get -qq -o APT::Sandbox::User="$(id -un)" download "docker.io=20.10.24+dfsg1-1+$revision" 'dnsmasq-base=2.90-*'
	for package in ./*.deb; do dpkg-deb --extract "$package" root; done
	rm ./*.deb

	PATH="$dir/root/usr/sbin:$PATH" DOCKER_HOST=unix:///run/docker.sock \
		unshare --mount --net --pid --fork --kill-child --mount-proc sh -eu >>observed <<'END'
mount -t tmpfs run /run
dockerd --config-file daemon.json --data-root /run/data --storage-driver vfs --bridge none --iptables=false 2>log &
timeout 60 sh -c 'until docker version >/dev/null 2>&1; do sleep 1; done'
docker network create --internal --subnet 10.9.0.0/24 --gateway 10.9.0.1 inner >/dev/null
dnsmasq --conf-file=/dev/null --no-resolv --address=/db.example/192.0.2.7
image=$(tar -cC image . | docker import -)
docker run --rm --network inner --dns 10.9.0.1 "$image" /busybox nslookup -type=a db.example | grep -o '192.0.2.7\|SERVFAIL'
END
done
diff - observed <<'END'
192.0.2.7
SERVFAIL
END
cat observed
