#!/bin/sh
# Builds release binaries and runs the benchmarks against Docker Swarm and etcd.
# usage: bench.sh [ROW]...
set -eu

cd "$(dirname "$0")/.."

install_packages() {
	as_root=
	[ "$(id -u)" -eq 0 ] || as_root=sudo
	$as_root apt-get -q update
	$as_root apt-get -q install --yes --no-install-recommends "$@"
}

{ command -v etcd && command -v etcdctl; } >/dev/null || install_packages etcd-server etcd-client

case " $* " in *" proxy "*)
	traefik=$PWD/target/traefik-3.7.1
	PATH=$traefik/bin:$PATH:/usr/sbin
	{ command -v haproxy && command -v h2load; } >/dev/null || install_packages haproxy nghttp2-client
	# Debian has no Traefik.
	command -v traefik >/dev/null || micromamba create -q -y -p "$traefik" -c conda-forge traefik=3.7.1
	;;
esac

case " $* " in "  " | *" hosts "*)
	PATH=$PATH:/usr/sbin
	{ command -v debootstrap && command -v systemd-nspawn && command -v dpkg-scanpackages; } >/dev/null ||
		install_packages debootstrap systemd-container dpkg-dev
	;;
esac

sh scripts/web.sh
cargo build --release --locked --workspace

# usage: build_baseline DIRECTORY. Builds the manager that the curve compares with, with the same profile as this tree.
build_baseline() {
	mkdir -p "$1"
	git archive 24a10816b80410b7b09acc3fff8f4241ed0793f9 | tar -x -C "$1"
	# The hollow nodes know this message by its new name.
	grep -rl --include='*.rs' --exclude-dir=target StatusesTaken "$1" | xargs sed -i 's/StatusesTaken/StatusesAcked/g'
	CARGO_PROFILE_RELEASE_DEBUG=false CARGO_PROFILE_RELEASE_LTO=thin CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 \
		cargo build --release --locked --manifest-path "$1/Cargo.toml" --target-dir "$1/target" --package swarm-manager
}

case " $* " in *" curve "*)
	if [ -z "${SWARM_BASELINE_DIR:-}" ]; then
		baseline=$(cd "${CARGO_TARGET_DIR:-target}" && pwd)/baseline
		export SWARM_BASELINE_DIR="$baseline/target/release"
		[ -x "$SWARM_BASELINE_DIR/swarm-manager" ] || build_baseline "$baseline"
	fi
	;;
esac

# Each hollow node needs file descriptors on both ends of its connection.
ulimit -n "$(ulimit -H -n)"
# The path is absolute, because it is used inside the hosts.
target=$(cd "${CARGO_TARGET_DIR:-target}/release" && pwd)
results=${target%/*}/bench-results.md
[ -e "$results" ] || echo '# Benchmark results' >"$results"
# The timeout stops a hung run. All benchmarks together take less than half an hour.
SWARM_BIN_DIR=$target exec timeout 1800 "$target/bench" --results "$results" "$@"
