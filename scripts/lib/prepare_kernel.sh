#!/bin/sh
# Mounts the cgroups on a machine without an init system. If the kernel cannot run test hosts, prints what it lacks and fails. Needs root.
set -u
PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin
cgroups=/sys/fs/cgroup
missing=

# usage: probe DESCRIPTION COMMAND...
probe() {
	description=$1
	shift
	"$@" >/dev/null 2>&1 && return
	missing="${missing:+$missing, }$description"
	return 1
}

mount_cgroups() {
	# A controller that the kernel has bound to version 1 is not available in version 2.
	hierarchies=$(cut -d : -f 2 /proc/self/cgroup | grep -v '^$\|^name=') || {
		mount -t cgroup2 cgroup2 $cgroups
		return
	}
	mountpoint -q $cgroups || mount -t tmpfs -o mode=755 cgroup $cgroups || return
	for name in $hierarchies; do
		mountpoint -q "$cgroups/$name" || mount --mkdir -t cgroup -o "$name" cgroup "$cgroups/$name" || return
	done
}

ensure_cgroups() {
	[ -e $cgroups/cgroup.controllers ] || [ -e $cgroups/pids/tasks ] || mount_cgroups || return
	parent=$cgroups
	[ -e $cgroups/cgroup.controllers ] || parent=$cgroups/pids
	rmdir "$(mktemp -d "$parent/swarm-probe.XXXXXX")"
}

if probe "the right to create namespaces (CAP_SYS_ADMIN)" unshare --mount --uts --ipc --net --pid --fork --mount-proc true; then
	probe "writable cgroups in $cgroups" ensure_cgroups
	if command -v ip >/dev/null && probe "the right to configure networks (CAP_NET_ADMIN)" unshare --net ip link set lo up; then
		for type in veth bridge 'vxlan id 1 dstport 4789'; do
			probe "the kernel module ${type%% *}" unshare --net sh -c "ip link add probe type $type"
		done
		! command -v nft >/dev/null || probe "the kernel module nf_tables" unshare --net nft add table ip probe
	fi
fi
echo "$missing"
[ ! "$missing" ]
