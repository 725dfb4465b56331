# Paths and process helpers that the demo scripts source.
# shellcheck shell=sh

root=$(cd "$(dirname "$0")/../.." && pwd)
bin=${CARGO_TARGET_DIR:-$root/target}/debug
# The path is short, because socket paths are limited to 107 bytes.
demo_dir=${SWARM_DEMO_DIR:-/var/lib/swarm-demo}
port=8080
image=swarm-demo/web:2
# The name of the client's namespace and veth, and the addresses of both ends. They are in a documentation range (RFC 5737). The
# demo fails with a message if the machine already uses that range.
client=swarm-demo
client_network=198.51.100.0/24
machine_address=198.51.100.1
client_address=198.51.100.2
PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin
export DOCKER_HOST="unix://$demo_dir/swarm.sock"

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
		exec sudo --preserve-env=CARGO_TARGET_DIR,SWARM_DEMO_DIR sh "$0" "$@"
	fi
}

# Waits until a command succeeds. Arguments: description, seconds, command.
wait_for() {
	what=$1
	tries=$(($2 * 10))
	shift 2
	until "$@" >/dev/null 2>&1; do
		tries=$((tries - 1))
		if [ "$tries" -le 0 ]; then
			echo "demo: $what: timed out; logs are in $demo_dir" >&2
			return 1
		fi
		sleep 0.1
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

# Stops a process of the demo and waits until it exits. Arguments: those of running_pid, and a name for messages.
stop_process() {
	pid=$(running_pid "$1" "$2") || return 0
	say "stopping $3"
	kill "$pid"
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

# Runs docker against the engine instead of the agent.
engine() {
	DOCKER_HOST=$(cat "$demo_dir/engine") docker "$@"
}

# Removes the demo's client if it exists. Deleting one end of a veth pair deletes both.
remove_client() {
	ip link del "$client" 2>/dev/null || true
	ip netns del "$client" 2>/dev/null || true
}
