#!/bin/sh
# Installs the Debian packages that these groups need and the machine lacks. usage: setup.sh GROUP...
#
# `require_group` lists the groups. The group `hosts` also checks that the machine can run containers.
set -eu
cd "$(dirname "$0")/.."
PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin
packages=
needs_hosts=
sudo=
[ "$(id -u)" -eq 0 ] || sudo=sudo

require_group() {
	case $1 in
	rust)
		require cc:gcc /usr/include/stdio.h:libc6-dev /etc/ssl/certs/ca-certificates.crt:ca-certificates
		;;
	web)
		check_node
		;;
	unit)
		require git openssl script:bsdutils
		;;
	hosts)
		needs_hosts=yes
		require dockerd:docker.io nft:nftables iptables ip:iproute2 ps:procps hostname curl
		# Debian 13 has split the client off.
		if grep -qsx VERSION_CODENAME=bookworm /etc/os-release; then require docker:docker.io; else require docker:docker-cli; fi
		# The images have no libraries, so Debian's plain busybox does not run in them.
		if ! has busybox || ldd "$(command -v busybox)" >/dev/null 2>&1; then add busybox-static; fi
		# dockerd starts no container without the parser.
		if grep -qsx Y /sys/module/apparmor/parameters/enabled; then require apparmor_parser:apparmor; fi
		;;
	demo)
		require openssl socat
		;;
	test)
		require docker-registry skopeo chromium-headless-shell certutil:libnss3-tools cfssl:golang-cfssl pebble age zstd jq \
			ssh:openssh-client mkfs.ext4:e2fsprogs knotd:knot ethtool
		require_python ensurepip:python3-venv grpc:python3-grpcio websockets:python3-websockets aiosmtpd:python3-aiosmtpd
		# Docker 20.10, the reference of the conformance checks, links this library.
		ldconfig --print-cache | grep -qF libdevmapper.so || add libdevmapper1.02.1
		;;
	chaos)
		require docker-registry mkfs.ext4:e2fsprogs
		require_python ensurepip:python3-venv
		;;
	packages)
		require xz:xz-utils
		require_python ensurepip:python3-venv
		;;
	systemd)
		require debootstrap systemd-nspawn:systemd-container dpkg-scanpackages:dpkg-dev ssh:openssh-client jq
		;;
	emulator)
		require qemu-system-x86_64:qemu-system-x86 mkfs.ext4:e2fsprogs
		;;
	arm64)
		require qemu-aarch64-static:qemu-user-static /usr/aarch64-linux-gnu/lib/libc.so.6:libc6-arm64-cross
		;;
	fuzz)
		require g++
		;;
	bench)
		require etcd:etcd-server etcdctl:etcd-client
		;;
	bench-proxy)
		require haproxy h2load:nghttp2-client
		;;
	*) fail "there is no group $1" ;;
	esac
}

fail() {
	printf 'setup: %s\n' "$@" >&2
	exit 1
}

has() {
	case $1 in
	/*) [ -e "$1" ] ;;
	*) command -v "$1" >/dev/null ;;
	esac
}

add() {
	case "$packages " in
	*" $1 "*) ;;
	*) packages="$packages $1" ;;
	esac
}

# Each argument is a command or a path, and after a colon its package if that has another name.
require() {
	for item; do has "${item%:*}" || add "${item#*:}"; done
}

# Like `require`, for modules of Debian's own Python.
require_python() {
	for item; do /usr/bin/python3 -c "import ${item%:*}" 2>/dev/null || add "${item#*:}"; done
}

# Debian's own cargo is too old, and fails with an error about the manifest.
check_rust() {
	needed=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
	for program in cargo rustc; do
		found=$("$program" --version 2>/dev/null | cut -d ' ' -f 2)
		printf '%s\n' "$needed" "${found:-0}" | sort --check=quiet --version-sort && continue
		[ ! "${SUDO_USER:-}" ] || echo "setup: sudo hides the Rust of $SUDO_USER. Run make without sudo; it asks when it needs root." >&2
		fail "Swarm needs Rust $needed or later, and $program is ${found:-missing}." \
			"Install rustup (https://rustup.rs, or \`apt install rustup\` from Debian 13 on), and run \`rustup default stable\`."
	done
}

# Debian's own Node.js is too old, so this script cannot install it.
check_node() {
	needed=$(sed -n 's/^ *"node": ">=\(.*\)"/\1/p' web/package.json)
	found=$(node --version 2>/dev/null | tr -d v)
	printf '%s\n' "$needed" "${found:-0}" | sort --check=quiet --version-sort ||
		fail "the web UI needs Node.js $needed or later, and node is ${found:-missing}." \
			"Install it from https://nodejs.org/en/download. \`make test\` and \`make unit\` work without it."
	has npm || fail "the web UI needs npm, which comes with Node.js from https://nodejs.org/en/download."
}

can_become_root() {
	[ ! "$sudo" ] || { has sudo && sudo true; }
}

install_packages() {
	has apt-get || fail "apt-get is missing. Install the equivalents of these Debian packages:$packages"
	echo "setup: installing these Debian packages and their dependencies:$packages"
	can_become_root || fail "the installation needs root or sudo. Run as root: apt-get install --no-install-recommends$packages"
	# A broken source of another vendor fails the update, and the installation may still work.
	$sudo apt-get -q update || echo "setup: continuing with the package lists that could be updated" >&2
	# The package would start a name server. The tests start their own.
	case "$packages " in *" knot "*) ! has systemctl || $sudo systemctl mask knot.service ;; esac
	# A new machine often runs its automatic upgrades, which hold the lock.
	# shellcheck disable=SC2086 # One argument for each package.
	$sudo env DEBIAN_FRONTEND=noninteractive apt-get -q -o DPkg::Lock::Timeout=600 install --yes --no-install-recommends $packages
	case "$packages " in *" knot "*) [ -d /run/systemd/system ] || $sudo invoke-rc.d knot stop ;; esac
}

check_containers() {
	missing="root or sudo"
	can_become_root && missing=$($sudo sh scripts/lib/prepare_kernel.sh) && return
	fail "this machine cannot run containers. It lacks $missing." \
		"Root in a virtual machine or in a privileged container can. These need no container: make build, unit, sim, check and packages."
}

check_rust
for group in rust "$@"; do require_group "$group"; done
# The first check precedes the installation, which would be useless. Only the second has the tools for the network.
[ ! "$needs_hosts" ] || check_containers
[ "$packages" ] || exit 0
install_packages
[ ! "$needs_hosts" ] || check_containers
