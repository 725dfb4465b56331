# Paths and helpers that the demo scripts source.
# shellcheck shell=sh

here=$(cd "$(dirname "$0")" && pwd)
# Demos with different ports are independent.
port=${SWARM_DEMO_PORT:-8443}
# The path is short, because socket paths are limited to 107 bytes.
demo_dir=/var/lib/swarm-demo-$port
# Links to the directories of the binaries and of the three hosts.
bin=$demo_dir/bin
bed=$demo_dir/hosts
images="shop.example/web:1 shop.example/web:2 shop.example/api:1 shop.example/worker:1 shop.example/db:1"
PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin
export SWARM_BED_LABEL="demo-$port"
# The hosts are in the same directory whichever shell looks for them.
unset TMPDIR
# The demo must not reach a real cluster of its user.
unset SWARM_HOST DOCKER_CONTEXT DOCKER_TLS DOCKER_TLS_VERIFY DOCKER_CERT_PATH

say() {
	echo "demo: $*"
}

fail() {
	echo "demo: $*" >&2
	exit 1
}

# Runs the script again as root, which networking and containers need.
become_root() {
	if [ "$(id -u)" -ne 0 ]; then
		exec sudo --preserve-env=SWARM_BIN_DIR,SWARM_DEMO_PORT,SWARM_DEMO_NODES sh "$here/${0##*/}" "$@"
	fi
}

# Waits until a command succeeds. Arguments: description, seconds, command.
wait_for() {
	what=$1
	deadline=$(($(date +%s) + $2))
	shift 2
	until "$@" >/dev/null 2>&1; do
		if [ "$(date +%s)" -ge "$deadline" ]; then
			echo "demo: $what: timed out; logs are in $demo_dir" >&2
			return 1
		fi
		sleep 0.2
	done
}

# Prints the PID in a file if it still belongs to the started process. Arguments: file, a word of the process's command line.
running_pid() {
	[ -f "$1" ] || return 1
	pid=$(cat "$1")
	[ -r "/proc/$pid/cmdline" ] || return 1
	tr '\0' '\n' <"/proc/$pid/cmdline" | grep -qxF -- "$2" || return 1
	echo "$pid"
}

# Stops a process group of the demo and waits for its leader. Arguments: those of running_pid, and a name for messages.
stop_process() {
	pid=$(running_pid "$1" "$2") || return 0
	say "stopping $3"
	kill -TERM "-$pid"
	gone() { [ ! -e "/proc/$pid" ] || grep -q '^State:.*Z' "/proc/$pid/status"; }
	wait_for "end of $3" 60 gone
}

# Starts a background process in its own session. Arguments: name, command.
start_process() {
	name=$1
	shift
	setsid "$@" </dev/null >>"$demo_dir/$name.log" 2>&1 &
	echo $! >"$demo_dir/$name.pid"
}

# After a reboot the link may point to another testbed, so this compares the label.
has_three_hosts() { grep -qsxF "$SWARM_BED_LABEL" "$bed/kept"; }

address_of() { sed -n "s/ $1\$//p" "$bed/hosts"; }

# Runs a command in the network namespace of the switch that connects the hosts.
on_switch() { nsenter "--net=/run/netns/$(cat "$demo_dir/testbed-name")-sw" "$@"; }

connected_hosts() {
	if has_three_hosts; then on_switch ip -brief link show up | grep -o '^h[0-9]'; else echo h1; fi
}

# Runs swarm against the agent of a host. Arguments: host, arguments of swarm.
swarm_on() {
	if has_three_hosts; then socket=$bed/$1/run/swarm.sock; else socket=$demo_dir/swarm.sock; fi
	shift
	DOCKER_HOST=unix://$socket "$bin/swarm" "$@"
}

# Runs swarm on a host that is not cut off.
swarm() { swarm_on "$(connected_hosts | head -n 1)" "$@"; }

# Runs docker against the engine of a host. Arguments: host, arguments of docker.
engine() {
	if has_three_hosts; then url=unix://$bed/$1/run/docker.sock; else url=$(cat "$demo_dir/engine"); fi
	shift
	DOCKER_HOST=$url docker "$@"
}

# Sends requests to the routes, as a browser on this machine does. Arguments: those of curl.
request() {
	curl --silent --show-error --fail --max-time 10 --noproxy '*' --cacert "$demo_dir/ca.pem" --connect-to ::127.0.0.1 "$@"
}

require_demo() {
	[ -f "$demo_dir/ready" ] || fail "the demo does not run; \`make demo\` starts it"
}
