#!/bin/sh
# Builds release binaries and runs the benchmarks against Docker Swarm, Nomad, etcd and earlier builds.
# usage: bench.sh [ROW]...
#
# SWARM_BASELINE_DIR (outage, failover), SWARM_RELEASE_BASELINE_DIR (idle), SWARM_CURVE_BASELINE_DIR, SWARM_PRIMARY_BASELINE_DIR and
# SWARM_PROXY_BASELINE_DIR (distance, proxy) name the finished programs of an earlier build. An empty value leaves that build out.
# MINUTES and BUSY_LOOPS set the duration and the load of the soak.
set -eu

cd "$(dirname "$0")/.."

sh scripts/setup.sh web hosts demo test bench
sh scripts/fetch.sh oldest-docker newest-docker sshd

case " $* " in *" proxy "* | *" distance "*)
	traefik=$PWD/target/traefik-3.7.1
	PATH=$traefik/bin:$PATH:/usr/sbin
	sh scripts/setup.sh bench-proxy
	# Debian has no Traefik.
	command -v traefik >/dev/null || micromamba create -q -y -p "$traefik" -c conda-forge traefik=3.7.1
	;;
esac

case " $* " in "  " | *" failover "* | *" create "* | *" idle "*)
	nomad=$PWD/target/nomad-1.11.3
	PATH=$nomad/bin:$PATH
	# Debian has no Nomad. The rows also run without it.
	if ! command -v nomad >/dev/null && command -v micromamba >/dev/null; then
		micromamba create -q -y -p "$nomad" -c conda-forge nomad=1.11.3
	fi
	;;
esac

case " $* " in *" neighbour "*)
	PATH=$PATH:/usr/sbin
	sh scripts/setup.sh bench-proxy
	;;
esac

case " $* " in *" hosts "*)
	PATH=$PATH:/usr/sbin
	sh scripts/setup.sh systemd
	;;
esac

case " $* " in *" volume-backup "* | *" large-volume "* | *" backup-memory "*) sh scripts/fetch.sh restic moto ;; esac

sh scripts/web.sh
cargo build --release --locked --workspace

# usage: build_baseline COMMIT CARGO_ARGUMENT... Builds a commit once, with the same profile as this tree. Sets $programs to its directory.
build_baseline() {
	tree=$(cd "${CARGO_TARGET_DIR:-target}" && pwd)/baseline-$1
	programs=$tree/target/release
	[ ! -e "$tree/complete" ] || return 0
	mkdir -p "$tree"
	git archive "$1" | tar -x -C "$tree"
	shift
	# The hollow nodes know this message by its new name.
	grep -rl --include='*.rs' --exclude-dir=target StatusesTaken "$tree" | xargs -r sed -i 's/StatusesTaken/StatusesAcked/g'
	CARGO_PROFILE_RELEASE_DEBUG=false CARGO_PROFILE_RELEASE_LTO=thin CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 \
		cargo build --release --locked --manifest-path "$tree/Cargo.toml" --target-dir "$tree/target" "$@"
	touch "$tree/complete"
}

case " $* " in "  " | *" outage "* | *" failover "*)
	if [ -z "${SWARM_BASELINE_DIR+set}" ]; then
		build_baseline 4b4095efd9cbe2822519725fef266bc5b18feeae --workspace --bin swarm-agent --bin swarm-manager
		export SWARM_BASELINE_DIR="$programs"
	fi
	;;
esac

case " $* " in "  " | *" idle "*)
	if [ -z "${SWARM_RELEASE_BASELINE_DIR+set}" ]; then
		build_baseline f2ba2456400b6aaee01340abc4057f18bd710e6e --workspace --bin swarm-agent --bin swarm-manager
		export SWARM_RELEASE_BASELINE_DIR="$programs"
	fi
	;;
esac

case " $* " in *" curve "*)
	if [ -z "${SWARM_CURVE_BASELINE_DIR+set}" ]; then
		build_baseline 24a10816b80410b7b09acc3fff8f4241ed0793f9 --package swarm-manager
		export SWARM_CURVE_BASELINE_DIR="$programs"
	fi
	;;
esac

case " $* " in *" primary "*)
	sh examples/images.sh --make etcd patroni haproxy
	if [ -z "${SWARM_PRIMARY_BASELINE_DIR+set}" ]; then
		build_baseline f7d56c45520af4ba77266e6733203d7807639411 --workspace --bin swarm-agent --bin swarm-manager
		export SWARM_PRIMARY_BASELINE_DIR="$programs"
	fi
	;;
esac

# Each hollow node needs file descriptors on both ends of its connection.
ulimit -n "$(ulimit -H -n)"
# The path is absolute, because it is used inside the hosts.
target=$(cd "${CARGO_TARGET_DIR:-target}/release" && pwd)
results=${target%/*}/bench-results.md
[ -e "$results" ] || echo '# Benchmark results' >"$results"
minutes=${MINUTES:-30}
# The timeout stops a hung run. It allows an hour besides the soak.
SWARM_BIN_DIR=$target exec timeout "$((60 + minutes))m" "$target/bench" --results "$results" \
	--soak-minutes "$minutes" ${BUSY_LOOPS:+--busy-loops "$BUSY_LOOPS"} "$@"
