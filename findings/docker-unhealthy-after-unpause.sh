#!/bin/sh
# dockerd 28.5.2+dfsg4 (Debian sid): a healthy container is `unhealthy` after `docker unpause` and after `docker commit`, which pauses it.
# No probe has failed, and no `health_status` event reports the change. The status stays until the next probe.
#
# Observed: "running unhealthy, 0 failures" after both commands. Needs root, the docker CLI, runc and a static busybox.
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
mkdir image/bin
ln -s /busybox image/bin/sh

PATH="$dir/root/usr/sbin:$dir/root/usr/bin:$PATH" DOCKER_HOST=unix:///run/docker.sock \
	unshare --mount --net --pid --fork --kill-child --mount-proc sh -eu >observed <<'END'
mount -t tmpfs run /run
dockerd --config-file image/file --data-root /run/data --storage-driver vfs --bridge none --iptables=false --ip6tables=false 2>log &
timeout 60 sh -c 'until docker version >/dev/null 2>&1; do sleep 1; done'
image=$(tar -cC image . | docker import -)
for name in unpause commit; do
	docker run --detach --name $name --network none --health-cmd true --health-interval 20s "$image" /busybox sleep 300 >/dev/null
	timeout 90 sh -c "until docker inspect --format '{{.State.Health.Status}}' $name | grep -qx healthy; do sleep 1; done"
	if [ $name = commit ]; then docker commit $name; else docker pause $name && docker unpause $name; fi >/dev/null
	docker inspect --format "$name: {{.State.Status}} {{.State.Health.Status}}, {{.State.Health.FailingStreak}} failures" $name
	docker rm --force $name >/dev/null
done
docker events --since 1 --until "$(($(date +%s) + 1))" --filter event=health_status --format '{{.Action}}'
END
diff - observed <<'END'
unpause: running unhealthy, 0 failures
commit: running unhealthy, 0 failures
health_status: healthy
health_status: healthy
END
cat observed
