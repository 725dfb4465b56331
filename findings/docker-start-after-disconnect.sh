#!/bin/sh
# dockerd 28.5.2+dfsg4 (Debian sid): a container that was moved to another network cannot start once its first network is removed,
# although it is no longer connected to it. 20.10.24 starts it. Any network of the old name cures it, even a config-only one.
#
# Observed: "could not find a network matching network mode first". Needs root, the docker CLI, runc and a static busybox.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | head -n 1)
mkdir -p lists/partial image
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror sid main" >sources.list
apt() {
	apt-get -qq -o APT::Sandbox::User="$(id -un)" -o Dir::Etc::SourceList="$dir/sources.list" -o Dir::Etc::SourceParts=- \
		-o Dir::State::Lists="$dir/lists" -o Dir::Cache="$dir" -o Acquire::Languages=none "$@"
}
apt update
apt download 'docker.io=28.5.2+dfsg4-*' containerd/sid
for package in ./*.deb; do dpkg-deb --extract "$package" root; done
echo '{}' >image/file
cp "$(command -v busybox)" image

PATH="$dir/root/usr/sbin:$dir/root/usr/bin:$PATH" DOCKER_HOST=unix:///run/docker.sock \
	unshare --mount --net --pid --fork --kill-child --mount-proc sh -eu >observed <<'END'
mount -t tmpfs run /run
dockerd --config-file image/file --data-root /run/data --storage-driver vfs --bridge none --iptables=false --ip6tables=false 2>log &
timeout 60 sh -c 'until docker version >/dev/null 2>&1; do sleep 1; done'
for network in first second; do docker network create $network; done >/dev/null
container=$(docker create --network first "$(tar -cC image . | docker import -)" /busybox echo started)
docker network connect second "$container"
docker network disconnect first "$container"
docker network rm first >/dev/null
docker start --attach "$container" 2>&1 | grep -o 'could not find.*\|started'
docker network create --config-only first >/dev/null
docker start --attach "$container"
END
diff - observed <<'END'
could not find a network matching network mode first: network first not found
started
END
cat observed
