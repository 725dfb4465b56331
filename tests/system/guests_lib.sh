# Replaces the containers of hosts_lib.sh with Debian 13 machines in QEMU. They have a boot, cgroup v2, AppArmor, and one disk for all.
#
# The CPU is always emulated, so a guest is as slow as a small server on which everything starts at once.
. tests/system/hosts_lib.sh

expect_seconds=1200
poll_seconds=2
system=$roots/guest
kernel_options=
# A guest reads the cycle counter of this machine. If it measures the frequency itself on busy cores, its clock can run many times too fast.
tsc_khz=$(awk '/^bogomips/ { printf "%d", $3 * 500; exit }' /proc/cpuinfo)

create_system() {
	[ ! -e "$system/complete" ] || return 0
	rm -rf --one-file-system "$system"
	{
		debootstrap --variant=minbase trixie "$system" ${DEBIAN_MIRROR:+"$DEBIAN_MIRROR"} &&
			in_root "$system" 'apt-get update
				apt-get install --yes --no-install-recommends linux-image-cloud-amd64 initramfs-tools zstd systemd-sysv libpam-systemd \
					dbus udev apparmor openssh-server sudo iproute2 procps e2fsprogs kmod docker.io docker-cli nftables iptables
				apt-get clean
				# The other profiles belong to desktop programs, and would take minutes to compile.
				find /etc/apparmor.d -maxdepth 1 -type f -delete
				rm -rf /var/lib/apt/lists/* /etc/hostname /var/lib/dbus/machine-id
				: >/etc/machine-id
				: >/etc/resolv.conf
				echo "/dev/vda / ext4 defaults 0 1" >/etc/fstab
				systemctl enable systemd-networkd
				useradd --create-home --shell /bin/bash ops
				echo "ops ALL=(ALL) NOPASSWD: ALL" >/etc/sudoers.d/ops
				touch /complete'
	} >"$system.log" 2>&1 || fail "could not install Debian, see $system.log"
}

# A script may define this again. It changes the files of a guest in $work/root before they become its disk.
prepare_root() { :; }

# usage: create_guests NUMBER...
create_guests() {
	mkdir -p "$roots"
	{ flock 9 && create_system; } 9<"$roots"
	create_laptop guest
	cp -a "$system" "$work/root"
	for home in root home/ops; do install -D -m 644 "$work/key.pub" "$work/root/$home/.ssh/authorized_keys"; done
	cp "$(command -v busybox)" "$work/root/busybox"
	for number; do
		echo "h$number" >"$work/root/etc/hostname"
		echo "127.0.0.1 localhost h$number" >"$work/root/etc/hosts"
		printf '[Match]\nDriver=virtio_net\n[Network]\nAddress=192.0.2.%s/24\nGateway=192.0.2.254\n' "$number" \
			>"$work/root/etc/systemd/network/lan.network"
		printf 'Host h%s\nHostName 192.0.2.%s\n' "$number" "$number" >>"$work/ssh_config"
		mkdir "$work/h$number"
		prepare_root
		mkfs.ext4 -q -d "$work/root" "$work/h$number/disk" 2500M >/dev/null
		ip -n laptop tuntap add "h$number" mode tap
		ip -n laptop link set "h$number" master lan up
	done
	rm -r "$work/root"
	numbers=$*
}

# The disks are as fast as a small cloud volume. Otherwise the cache of this machine would hide the eviction of programs.
power_on() {
	for each in $numbers; do
		laptop qemu-system-x86_64 -accel tcg -cpu Westmere -m 1024 -nodefaults -display none -device virtio-rng-pci \
			-serial "file:$work/h$each/console.log" -pidfile "$work/h$each/pid" \
			-kernel "$system"/boot/vmlinuz-* -initrd "$system"/boot/initrd.img-* \
			-append "root=/dev/vda ro console=ttyS0 mitigations=off norandmaps no_timer_check tsc=reliable tsc_early_khz=$tsc_khz quiet $kernel_options" \
			-drive "file=$work/h$each/disk,format=raw,if=virtio,cache=unsafe,throttling.iops-read=1000,throttling.bps-read=50000000" \
			-netdev "tap,id=lan,ifname=h$each,script=no,downscript=no" \
			-device "virtio-net-pci,netdev=lan,mac=52:54:00:00:00:0$each,romfile=" </dev/null &
	done
}

# A guest loses its page cache, and no write that has reached its disk.
cut_power() {
	for each in $numbers; do
		laptop ssh -S "$work/h$each/ssh" -O exit "h$each" 2>/dev/null || true
		pkill -KILL --pidfile "$work/h$each/pid" || true
	done
	wait
}

# usage: on NUMBER SCRIPT. Shares one connection, because a login takes seconds.
on() { laptop ssh -n -S "$work/h$1/ssh" -o ControlMaster=auto -o ControlPersist=yes -o ConnectTimeout=120 "root@h$1" "set -e; $2"; }

shut_down() {
	cut_power
	rm -rf --one-file-system "$work"
}
