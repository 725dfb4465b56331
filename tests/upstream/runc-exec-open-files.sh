#!/bin/sh
# runc 1.1.5+ds1 (Debian 12): some processes of `runc exec`, and so of `docker exec`, lack the container's soft limit of open files. The
# first process of a container has it. Go's runtime raises the limit while runc sets it (opencontainers/runc#4195).
#
# Observed with the limits 1234 and 2345 on a busy core: "1234 2345" in each first process, and also "2345 2345" in the others.
# Needs root and a static busybox.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User="$(id -un)" download 'runc=1.1.5+ds1-*'
dpkg-deb --extract runc_*.deb root
mkdir rootfs
cp "$(command -v busybox)" rootfs
cat >config.json <<'END'
{
  "ociVersion": "1.0.2",
  "root": { "path": "rootfs" },
  "process": { "cwd": "/", "args": ["/busybox", "sleep", "600"], "rlimits": [{ "type": "RLIMIT_NOFILE", "soft": 1234, "hard": 2345 }] },
  "mounts": [{ "destination": "/proc", "type": "proc", "source": "proc" }],
  "linux": { "namespaces": [{ "type": "mount" }, { "type": "pid" }] }
}
END

PATH="$dir/root/usr/sbin:$PATH" taskset --cpu-list 0 unshare --mount --pid --fork --kill-child --mount-proc sh -eu >limits <<'END'
while :; do :; done &
name=open-files-$(basename "$PWD")
trap 'runc --root state delete --force "$name"' EXIT
for round in $(seq 50); do
	runc --root state run --detach "$name" </dev/null >/dev/null
	runc --root state exec "$name" /busybox awk '/^Max open files/ { print (FILENAME ~ /self/ ? "exec:" : "first:"), $4, $5 }' \
		/proc/1/limits /proc/self/limits </dev/null
	runc --root state delete --force "$name"
done
END
sort limits | uniq --count
[ "$(grep '^first:' limits | sort --unique)" = "first: 1234 2345" ]
grep -qx 'exec: 2345 2345' limits
