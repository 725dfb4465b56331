# Boots several Debian hosts with a real systemd, sshd and the sudo user ops. Sourced under scripts/isolated.sh, in the root of the repository.
#
# Host N is hN at 192.0.2.N. The hosts reach only each other and the namespace "laptop". Their apt installs from a directory.
# All hosts share /mnt/shared, like a network file system.
. tests/system/systemd_lib.sh

roots=$(realpath -m "${CARGO_TARGET_DIR:-target}")/roots
work=$(mktemp -d)
numbers=

# usage: in_root DIRECTORY SCRIPT
in_root() { DEBIAN_FRONTEND=noninteractive unshare --mount --pid --fork --root "$1" --mount-proc sh -ec "$2" </dev/null; }

# Creates the systems "bare" and "docker", which target/roots keeps.
create_roots() {
	bare=$roots/hosts-bare
	[ ! -e "$roots/hosts-docker/complete" ] || return 0
	rm -rf --one-file-system "$bare" "$roots/hosts-docker"
	mkdir -p "$bare/srv/packages/partial"
	{
		debootstrap --variant=minbase --include=systemd-sysv,dbus,iproute2,procps,openssh-server,sudo,needrestart bookworm "$bare" \
			${DEBIAN_MIRROR:+"$DEBIAN_MIRROR"} &&
			in_root "$bare" 'apt-get update
				apt-get install --yes --download-only -o Dir::Cache::Archives=/srv/packages docker.io nftables iptables apparmor
				echo "deb [trusted=yes] file:/srv/packages ./" >/etc/apt/sources.list
				rm -rf /var/lib/apt/lists/* /etc/hostname
				: >/etc/machine-id
				: >/etc/resolv.conf
				useradd --create-home --shell /bin/bash ops
				echo "ops ALL=(ALL) NOPASSWD: ALL" >/etc/sudoers.d/ops' &&
			(cd "$bare/srv/packages" && dpkg-scanpackages . >Packages) &&
			cp -a "$bare" "$roots/hosts-docker" &&
			in_root "$roots/hosts-docker" 'apt-get update
				NEEDRESTART_SUSPEND=1 apt-get install --yes --no-install-recommends docker.io nftables iptables apparmor
				touch /complete'
	} >"$roots/hosts.log" 2>&1 || fail "could not install Debian, see $roots/hosts.log"
}

# usage: create_laptop SYSTEM. All hosts have the ssh key of that system.
create_laptop() {
	ip netns add laptop
	ip -n laptop link add lan address 02:00:00:00:00:fe up type bridge
	ip -n laptop address add 192.0.2.254/24 dev lan
	ssh-keygen -q -t ed25519 -N '' -f "$work/key"
	echo "* $(cat "$roots/$1/etc/ssh/ssh_host_ed25519_key.pub")" >"$work/known_hosts"
	printf 'IdentityFile %s\nUserKnownHostsFile %s\n' "$work/key" "$work/known_hosts" >"$work/ssh_config"
	printf '#!/bin/sh\nexec %s -F %s "$@"\n' "$(command -v ssh)" "$work/ssh_config" | install -D /dev/stdin "$work/bin/ssh"
}

# usage: boot_hosts bare|docker... Boots one host for each word. The laptop runs the programs in $programs.
boot_hosts() {
	mkdir -p "$roots"
	# Another run may be creating the same systems.
	{ flock 9 && create_roots; } 9<"$roots"
	create_laptop hosts-bare
	number=0
	for system in "$@"; do
		number=$((number + 1))
		numbers="$numbers $number"
		dir=$work/h$number
		mkdir -p "$dir/root" "$dir/upper" "$dir/overlay" "$dir/docker" "$work/shared"
		mount -t overlay -o "lowerdir=$roots/hosts-$system,upperdir=$dir/upper,workdir=$dir/overlay" root "$dir/root"
		install -D -m 644 "$work/key.pub" "$dir/root/home/ops/.ssh/authorized_keys"
		cp "$(command -v busybox)" "$dir/root/busybox"
		echo "127.0.0.1 localhost h$number" >"$dir/root/etc/hosts"
		printf 'Host h%s\nHostName 192.0.2.%s\n' "$number" "$number" >>"$work/ssh_config"
		run_host "$number" </dev/null >"$dir/console.log" 2>&1 &
	done
	for number in $numbers; do
		expect "h$number boots" on "$number" 'systemctl is-active multi-user.target'
	done
}

# Each boot gets a new network namespace, so that a reboot loses all devices and rules. systemd-nspawn exits with 133 for a reboot.
run_host() {
	status=133
	while [ "$status" -eq 133 ]; do
		ip netns add "h$1"
		ip -n laptop link add "h$1" master lan up type veth peer name eth0 address "02:00:00:00:00:$1" netns "h$1"
		ip -n "h$1" address add "192.0.2.$1/24" dev eth0
		ip -n "h$1" link set eth0 up
		ip -n "h$1" route add default via 192.0.2.254
		status=0
		SYSTEMD_NSPAWN_API_VFS_WRITABLE=1 unshare --mount sh -c "$with_cgroup2 && mkdir -p /sys/fs/cgroup/$group/\$\$ &&
			echo 0 >/sys/fs/cgroup/$group/\$\$/cgroup.procs && echo \$\$ >'$work/h$1/pid' && mkdir -p /run/systemd &&
			mount -t tmpfs nspawn /run/systemd && exec systemd-nspawn --boot --machine h$1 --directory '$work/h$1/root' \
			--bind '$work/h$1/docker:/var/lib/docker' --bind '$work/shared:/mnt/shared' --network-namespace-path /run/netns/h$1 \
			--capability=all --system-call-filter='bpf @keyring' --register=no --keep-unit" || status=$?
		ip -n laptop link delete "h$1"
		ip netns delete "h$1"
	done
}

init_of() { pgrep --parent "$(cat "$work/h$1/pid")" --exact systemd; }
# usage: on NUMBER SCRIPT. Runs the script as root, without SSH.
on() { nsenter --all --target "$(init_of "$1")" env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin sh -ec "$2"; }
on_all() { for each in $numbers; do on "$each" "$1" || return; done; }
laptop() { nsenter --net=/run/netns/laptop env -i HOME="$work" PATH="$work/bin:$programs:$PATH" "$@"; }
swarm() { laptop swarm "$@"; }
host() { swarm host "$@" </dev/null || fail "swarm host $*"; }
same() { [ "$2" = "$3" ] && echo "ok: $1" || fail "$1: '$2' is not '$3'"; }

# Process ids repeat in each PID namespace, so they cannot name the control group.
group=swarm-hosts-${work##*.}

shut_down() {
	for each in $numbers; do kill -KILL "$(init_of "$each")" 2>/dev/null || true; done
	wait
	for each in $numbers; do umount --lazy "$work/h$each/root"; done
	[ ! "$numbers" ] || unshare --mount sh -c "$with_cgroup2 && find /sys/fs/cgroup/$group -depth -type d -delete"
	rm -rf --one-file-system "$work"
}

fail() {
	echo "FAILED: $1" >&2
	for each in $numbers; do
		on "$each" 'journalctl --no-pager --lines 15 --unit "swarm-*" --unit docker' >&2 || tail "$work/h$each/console.log" >&2
	done
	exit 1
}
