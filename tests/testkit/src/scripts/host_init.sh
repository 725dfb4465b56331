# The init process of a test host. Arguments: the host's directory, its hostname, the testbed's directory.
#
# It runs in its own mount, UTS, IPC, PID and network namespaces, so all processes and mounts of the host disappear with it. It
# makes the daemons' default directories private to the host.
set -eu
host_dir=$1
hostname=$2
bed_dir=$3

# /proc is still the machine's, so this reads the PID as seen from outside.
read -r pid _ </proc/self/stat
echo "$pid" >"$host_dir/init.pid"

# Mounts do not propagate out of the host, but containers can still request shared propagation.
mount --make-rshared /
mount -t proc proc /proc

# Mounts a sysfs for this network namespace and restores the machine's cgroups in it.
mkdir -p "$host_dir/cgroup"
mount --rbind /sys/fs/cgroup "$host_dir/cgroup"
# Changes to this copy must not propagate to the original.
mount --make-rprivate "$host_dir/cgroup"
mount -t sysfs sysfs /sys
mount --rbind "$host_dir/cgroup" /sys/fs/cgroup
# The copy is now a peer of /sys/fs/cgroup, so a shared unmount would remove both.
mount --make-rprivate "$host_dir/cgroup"
umount --recursive --lazy "$host_dir/cgroup"
mount --make-rshared /sys

mount --bind "$host_dir/run" /run
mkdir -p /run/docker/plugins /run/netns /run/lock

# The name server is unreachable, so lookups of external names fail at once.
for name in resolv.conf hosts; do
	target=$(readlink -m "/etc/$name")
	mkdir -p "$(dirname "$target")"
	[ -e "$target" ] || : >"$target"
	mount --bind "$bed_dir/$name" "$target"
done

hostname "$hostname"
: >"$host_dir/booted"

# Ignoring SIGCHLD makes the kernel reap the orphans that the host's daemons leave to process 1.
exec env --ignore-signal=CHLD sleep infinity
