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

sh "$(dirname "$0")/unpack_sid.sh" "$work" docker.io containerd docker-compose
cd "$work/root/usr"
# Fails if the binaries need newer libraries than the machine has.
sbin/dockerd --version >/dev/null
bin/containerd --version >/dev/null
# dockerd comes last, because its presence marks the directory as complete. The machine provides the other dependencies.
mv bin/containerd bin/containerd-shim-runc-v2 sbin/docker-proxy libexec/docker/cli-plugins/docker-compose "$to"
cp sbin/dockerd "$to/dockerd.new"
mv "$to/dockerd.new" "$to/dockerd"
