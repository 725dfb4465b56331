# Boots Debian with a real systemd in a container. Sourced by the scripts beside it, in the root of the repository.
#
# PACKAGES names another directory of packages than that of `make packages`.

# The container gets a control group of version 2, whatever this machine has mounted.
with_cgroup2='umount -R /sys/fs/cgroup && mount -t cgroup2 cgroup2 /sys/fs/cgroup'
group=swarm-systemd-$$
package_dir=$(realpath -m "${PACKAGES:-target/packages}")
# A release also has the packages of other machines.
package=$(echo "$package_dir"/swarm_*_"$(dpkg --print-architecture)".deb)
nspawn=
root=

# usage: boot RELEASE [PACKAGE]... The packages of `make packages` are in /root. target/roots keeps the installed systems.
boot() {
	packages=systemd-sysv,dbus,iproute2,procps,docker.io,nftables,iptables,apparmor,rpm
	# Debian 13 has split the client off.
	[ "$1" != trixie ] || packages=$packages,docker-cli
	cache=$(realpath -m "${CARGO_TARGET_DIR:-target}")/roots/$1
	if [ ! -e "$cache/complete" ]; then
		rm -rf --one-file-system "$cache"
		mkdir -p "$cache"
		debootstrap --variant=minbase --include="$packages" "$1" "$cache" ${DEBIAN_MIRROR:+"$DEBIAN_MIRROR"} >"$cache.log" || fail "debootstrap, see $cache.log"
		touch "$cache/complete"
	fi
	root=$(mktemp -d)
	cp -a "$cache/." "$root"
	release=$1
	shift
	[ $# -eq 0 ] || DEBIAN_FRONTEND=noninteractive unshare --mount --pid --fork --root "$root" --mount-proc \
		sh -c "apt-get update && apt-get install --yes --no-install-recommends $*" >"$root/apt.log" 2>&1 || fail "$(tail "$root/apt.log")"
	cp "$package" "$package_dir"/*"$(uname -m)".* "$root/root/"
	cp "$(command -v busybox)" "$root/busybox"
	SYSTEMD_NSPAWN_API_VFS_WRITABLE=1 unshare --mount sh -c "$with_cgroup2 && mkdir /sys/fs/cgroup/$group &&
		echo 0 >/sys/fs/cgroup/$group/cgroup.procs && exec systemd-nspawn --boot --directory '$root' --private-network --capability=all \
		--system-call-filter='bpf @keyring' --register=no --keep-unit" </dev/null >"$root/console.log" 2>&1 &
	nspawn=$!
	expect "$release boots, and dockerd responds" inside docker version
	# The namespace "outside" is a client and a server on the host's network.
	inside sh -ec 'ip netns add outside
		ip link add lan type veth peer name lan netns outside
		ip address add 192.0.2.1/24 dev lan && ip link set lan up
		ip -n outside address add 192.0.2.2/24 dev lan && ip -n outside link set lan up
		mkdir /www && echo hello >/www/index.html
		systemd-run --quiet ip netns exec outside /busybox httpd -f -h /www
		tar -cC / busybox www | docker import --change "CMD [\"/busybox\", \"httpd\", \"-f\", \"-h\", \"/www\"]" - web >/dev/null'
}

shut_down() {
	if [ "$nspawn" ]; then
		kill "$nspawn" && wait "$nspawn" || true
		unshare --mount sh -c "$with_cgroup2 && find /sys/fs/cgroup/$group -depth -type d -delete"
	fi
	[ ! "$root" ] || rm -rf --one-file-system "$root"
	nspawn= root=
}
trap shut_down EXIT
trap 'exit 1' HUP INT TERM

inside() { nsenter --all --target "$(pgrep --parent "$nspawn" --exact systemd)" env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin "$@"; }
is_ready() { [ "$(inside swarm node ls --format '{{.Status}} {{.ManagerStatus}}')" = 'Ready Leader' ]; }
is_published() { inside ip netns exec outside timeout 2 /busybox wget -qO- "http://192.0.2.1:$1/"; }

fail() {
	echo "FAILED: $1" >&2
	if [ "$nspawn" ]; then
		tail -n 10 "$root/console.log" >&2
		inside journalctl --no-pager --lines 40 --unit 'swarm-*' --unit docker --unit firewalld >&2
	fi
	exit 1
}

# usage: expect WHAT COMMAND... Waits until the command succeeds.
expect() {
	what=$1
	shift
	deadline=$(($(date +%s) + ${expect_seconds:-120}))
	until output=$("$@" 2>&1); do
		[ "$(date +%s)" -lt "$deadline" ] || fail "$what: $output"
		sleep "${poll_seconds:-0.2}"
	done
	echo "ok: $what"
}

# usage: run_documented GUIDE START. Runs the commands of a guide that start with this text.
run_documented() {
	commands=$(grep "^$2" "docs/guides/$1") || fail "docs/guides/$1 has no command '$2'"
	output=$(inside sh -ec "cd /root; $commands" 2>&1 </dev/null) || fail "$commands: $output"
}
