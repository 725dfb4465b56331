#!/bin/sh
# Unpacks the binaries of Debian's newest engine and Compose into a directory for tests. Installs nothing.
# usage: newer_engine.sh DIRECTORY
set -eu

to=$1
mkdir -p "$to"
# Several scenarios may run the script at the same time.
exec 9>"$to.lock"
flock 9
[ -x "$to/dockerd" ] && [ -x "$to/docker-compose" ] && exit 0
# A killed run may have left the work directory behind.
work=$to.work
rm -rf "$work"
mkdir -p "$work"
trap 'rm -rf "$work"' EXIT

# Uses the same mirror as the machine.
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' 'Component: main' | head -n 1)
mkdir -p "$work/state/lists/partial" "$work/cache/archives/partial" "$work/root"
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror sid main" >"$work/sources.list"
cat >"$work/apt.conf" <<END
Dir::State "$work/state";
Dir::State::status "/dev/null";
Dir::Cache "$work/cache";
Dir::Etc::sourcelist "$work/sources.list";
Dir::Etc::sourceparts "/dev/null";
Acquire::Languages "none";
Acquire::Retries "1";
Acquire::http::Timeout "10";
APT::Sandbox::User "root";
END
export APT_CONFIG="$work/apt.conf"
apt-get -qq update
(cd "$work" && apt-get -qq download docker.io containerd docker-compose)
for package in "$work"/*.deb; do
	dpkg-deb -x "$package" "$work/root"
done
cd "$work/root/usr"
# Fails if the binaries need newer libraries than the machine has.
sbin/dockerd --version >/dev/null
bin/containerd --version >/dev/null
# dockerd comes last, because its presence marks the directory as complete. The machine provides the other dependencies.
mv bin/containerd bin/containerd-shim-runc-v2 sbin/docker-proxy libexec/docker/cli-plugins/docker-compose "$to"
cp sbin/dockerd "$to/dockerd.new"
mv "$to/dockerd.new" "$to/dockerd"
