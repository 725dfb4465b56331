#!/bin/sh
# Runs a command as root in new PID and mount namespaces, with a private /run/netns. All its descendants die when it exits.
# usage: isolated.sh COMMAND [ARGUMENT]... A script that isolates itself tests SWARM_ISOLATED.
set -eu
if [ $$ -ne 1 ]; then
	as_root=
	[ "$(id -u)" -eq 0 ] || as_root="sudo --preserve-env"
	exec $as_root env "PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin" unshare --mount --pid --fork --kill-child --mount-proc \
		env --default-signal SWARM_ISOLATED=yes sh "$0" "$@"
fi
mkdir -p /run/netns
mount -t tmpfs test-netns /run/netns
# Process 1 receives only the signals that it traps, and a trap interrupts only `wait`.
trap 'exit 130' HUP INT TERM
exec 3<&0
env --default-signal "$@" <&3 3<&- &
wait $!
