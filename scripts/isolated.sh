#!/bin/sh
# Runs a command as root in new PID and mount namespaces, with a private /run/netns. All its descendants die when it exits.
# usage: isolated.sh COMMAND [ARGUMENT]...
set -eu
if [ "${SWARM_ISOLATED:-}" != yes ]; then
	as_root=
	[ "$(id -u)" -eq 0 ] || as_root="sudo --preserve-env"
	exec $as_root env SWARM_ISOLATED=yes unshare --mount --pid --fork --kill-child --mount-proc sh "$0" "$@"
fi
mkdir -p /run/netns
mount -t tmpfs test-netns /run/netns
exec "$@"
