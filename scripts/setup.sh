#!/bin/sh
# Installs the missing Debian packages for the build, the tests and the demo. The script is idempotent.
set -eu

# Debian's own cargo is too old, and fails with an error about the manifest.
rust_needed=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' "$(dirname "$0")/../Cargo.toml")
for program in cargo rustc; do
	found=$("$program" --version 2>/dev/null | cut -d ' ' -f 2)
	if ! printf '%s\n' "$rust_needed" "${found:-0}" | sort --check=quiet --version-sort; then
		echo "setup: Swarm needs Rust $rust_needed or later, and $program is ${found:-missing}." >&2
		echo "setup: Install rustup (https://rustup.rs, or \`apt install rustup\` from Debian 13 on), and run \`rustup default stable\`." >&2
		exit 1
	fi
done

# Each line has a command and the package that provides it.
needed="
cc gcc
ld binutils
dockerd docker.io
docker docker.io
docker-registry docker-registry
nft nftables
iptables iptables
ip iproute2
busybox busybox-static
curl curl
openssl openssl
node nodejs
npm npm
skopeo skopeo
chromium chromium
certutil libnss3-tools
cfssl golang-cfssl
ps procps
cgroupfs-mount cgroupfs-mount
nsenter util-linux
flock util-linux
hostname hostname
git git
age age
jq jq
socat socat
ssh openssh-client
pebble pebble
zstd zstd
"

PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin

packages=
need() {
	case " $packages " in
	*" $1 "*) ;;
	*) packages="$packages $1" ;;
	esac
}

while read -r command package; do
	[ -n "$command" ] || continue
	command -v "$command" >/dev/null 2>&1 || need "$package"
done <<EOF
$needed
EOF

# Debian's plain busybox is dynamically linked and lacks applets that the test images need.
if command -v busybox >/dev/null 2>&1 && ! busybox --list 2>/dev/null | grep -qx httpd; then
	need busybox-static
fi
# The docker-py test creates a virtual environment with Debian's Python.
/usr/bin/python3 -c "import ensurepip, venv" 2>/dev/null || need python3-venv
# The proxy's tests run these clients and servers.
/usr/bin/python3 -c "import grpc" 2>/dev/null || need python3-grpcio
/usr/bin/python3 -c "import websockets" 2>/dev/null || need python3-websockets
# Crates with C code need the libc headers.
[ -e /usr/include/stdio.h ] || need libc6-dev

as_root=
if [ "$(id -u)" -ne 0 ]; then
	as_root=sudo
fi

if [ -n "$packages" ]; then
	command -v apt-get >/dev/null 2>&1 || {
		echo "setup: apt-get is missing: install the equivalents of these Debian packages:$packages" >&2
		exit 1
	}
	echo "setup: installing$packages"
	export DEBIAN_FRONTEND=noninteractive
	# shellcheck disable=SC2086 # One argument for each package.
	{
		$as_root apt-get -q update
		$as_root apt-get -q install --yes --no-install-recommends $packages
	}
fi

# A machine without an init system may have no cgroups mounted, and dockerd needs them.
if [ ! -e /sys/fs/cgroup/cgroup.controllers ] && [ ! -e /sys/fs/cgroup/pids/tasks ]; then
	$as_root cgroupfs-mount
fi
echo "setup: all dependencies are installed"
