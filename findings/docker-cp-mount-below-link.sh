#!/bin/sh
# dockerd 28.5.2+dfsg4 (Debian sid): every `docker cp` fails for a container that has a mount below an absolute symbolic link. Debian's
# images have `/var/run -> /run`, so a mount at /var/run/docker.sock is enough. A relative link works.
#
# Observed: "mkdirat var/run: statat var/run: path escapes from parent". Needs root, the docker CLI and runc.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | head -n 1)
mkdir -p lists/partial image/var image/run
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror sid main" >sources.list
apt() {
	apt-get -qq -o APT::Sandbox::User="$(id -un)" -o Dir::Etc::SourceList="$dir/sources.list" -o Dir::Etc::SourceParts=- \
		-o Dir::State::Lists="$dir/lists" -o Dir::Cache="$dir" -o Acquire::Languages=none "$@"
}
apt update
apt download 'docker.io=28.5.2+dfsg4-*' containerd/sid
for package in ./*.deb; do dpkg-deb --extract "$package" root; done
echo '{}' >image/file

PATH="$dir/root/usr/sbin:$dir/root/usr/bin:$PATH" DOCKER_HOST=unix:///run/docker.sock \
	unshare --mount --net --pid --fork --kill-child --mount-proc sh -eu >observed <<'END'
mount -t tmpfs run /run
dockerd --config-file image/file --data-root /run/data --storage-driver vfs --bridge none --iptables=false --ip6tables=false 2>log &
timeout 60 sh -c 'until docker version >/dev/null 2>&1; do sleep 1; done'
for target in ../run /run; do
	ln -sfn $target image/var/run
	container=$(docker create --volume "$PWD/image/file:/var/run/file" "$(tar -cC image . | docker import -)" unused)
	echo "$target: $(docker cp "$container:/file" - 2>&1 >/dev/null && echo copied)"
done
END
diff - observed <<'END'
../run: copied
/run: Error response from daemon: mkdirat var/run: statat var/run: path escapes from parent
END
cat observed
