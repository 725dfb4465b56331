#!/bin/sh
# Builds release binaries and runs the benchmarks against Docker Swarm, Nomad and etcd.
# usage: bench.sh [ROW]...
#
# SWARM_BASELINE_DIR names a folder with the finished programs of another build. The rows outage, failover, host-gone, create, rolling,
# idle, curve, distance and proxy then measure both builds in turn.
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

case " $* " in *" primary "*) sh examples/images.sh --make etcd patroni haproxy ;; esac
case " $* " in *" volume-backup "* | *" large-volume "* | *" backup-memory "*) sh scripts/fetch.sh restic moto ;; esac

sh scripts/web.sh
cargo build --release --locked --workspace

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
