#!/bin/sh
# Starts a single-node swarm with a service behind the routing mesh, and sends it requests from a separate network namespace. The
# script is idempotent. `make demo-down` removes the demo.
set -eu
. "$(dirname "$0")/lib.sh"

# The build runs as the calling user, before the script becomes root.
if [ "${SWARM_DEMO_BUILT:-}" != yes ]; then
	say "building"
	# The first build is faster without incremental compilation.
	[ -d "${CARGO_TARGET_DIR:-$root/target}/debug/incremental" ] || export CARGO_INCREMENTAL="${CARGO_INCREMENTAL:-0}"
	(cd "$root" && cargo build --quiet --locked --package swarm-cli --package swarm-agent --package swarm-manager --package swarm-proxy)
	if [ "$(id -u)" -ne 0 ]; then
		exec sudo --preserve-env=CARGO_TARGET_DIR,SWARM_DEMO_DIR SWARM_DEMO_BUILT=yes sh "$0"
	fi
fi
mkdir -p "$demo_dir"

# Uses a running dockerd, or starts one with its data in the demo directory.
if [ ! -f "$demo_dir/engine" ] && docker --host unix:///var/run/docker.sock version >/dev/null 2>&1; then
	echo unix:///var/run/docker.sock >"$demo_dir/engine"
	say "using the dockerd that runs here"
fi
own_engine=unix://$demo_dir/docker.sock
if [ ! -f "$demo_dir/engine" ] || [ "$(cat "$demo_dir/engine")" = "$own_engine" ]; then
	echo "$own_engine" >"$demo_dir/engine"
	if ! running_pid "$demo_dir/dockerd.pid" "$demo_dir/docker" >/dev/null; then
		say "starting dockerd"
		# Saves the settings that dockerd changes and never restores, unless another dockerd has already changed them.
		if [ ! -e /sys/class/net/docker0 ] && [ ! -f "$demo_dir/network-before" ]; then
			policy=$(iptables -S FORWARD | sed -n 's/^-P FORWARD //p')
			echo "$(cat /proc/sys/net/ipv4/ip_forward) $policy" >"$demo_dir/network-before"
		fi
		start_process dockerd dockerd --host "$own_engine" --data-root "$demo_dir/docker" \
			--exec-root "$demo_dir/docker-run" --pidfile "$demo_dir/docker-run.pid"
	fi
	wait_for "a response from dockerd" 60 engine version
fi

# Builds the image without a registry: busybox and one page.
if ! engine image inspect "$image" >/dev/null 2>&1; then
	say "building the image $image"
	files=$(mktemp -d)
	trap 'rm -rf "$files"' EXIT
	mkdir -p "$files/bin" "$files/tmp" "$files/www/cgi-bin"
	cp "$(command -v busybox)" "$files/bin/busybox"
	for name in sh httpd hostname; do ln -s busybox "$files/bin/$name"; done
	cat >"$files/bin/web" <<'WEB'
#!/bin/sh
trap 'exit 0' TERM INT
httpd -f -p 8080 -h /www &
wait $!
WEB
	cat >"$files/www/cgi-bin/index.cgi" <<'CGI'
#!/bin/sh
client=${REMOTE_ADDR#[}
client=${client%]}
printf 'Content-Type: text/plain\r\n\r\nHello %s, from task %s in container %s\n' "${client#::ffff:}" "$TASK" "$(hostname)"
CGI
	chmod 755 "$files/bin/web" "$files/www/cgi-bin/index.cgi"
	tar -C "$files" -c . | engine import --change 'ENTRYPOINT ["web"]' --change 'EXPOSE 8080' - "$image" >/dev/null
fi

if ! running_pid "$demo_dir/agent.pid" "$demo_dir/agent" >/dev/null; then
	say "starting swarm-agent"
	start_process agent "$bin/swarm-agent" --state-dir "$demo_dir/agent" --host "$DOCKER_HOST" \
		--docker-host "$(cat "$demo_dir/engine")" --manager-bin "$bin/swarm-manager"
fi
agent_responds() {
	running_pid "$demo_dir/agent.pid" "$demo_dir/agent" >/dev/null &&
		curl --silent --fail --unix-socket "$demo_dir/swarm.sock" http://localhost/_ping
}
wait_for "a response from swarm-agent" 30 agent_responds || {
	tail -n 20 "$demo_dir/agent.log" >&2
	exit 1
}

# The manager listens only on loopback. Only the service's port is open to the network.
if ! "$bin/swarm" node ls >/dev/null 2>&1; then
	say "swarm init"
	"$bin/swarm" init --advertise-addr 127.0.0.1 --listen-addr 127.0.0.1:2377
fi

if ! "$bin/swarm" service inspect web >/dev/null 2>&1; then
	say "swarm service create --name web --replicas 3 --publish $port:8080 … $image"
	"$bin/swarm" service create --quiet --no-resolve-image --name web --replicas 3 --env 'TASK={{.Task.Name}}' \
		--publish "$port:8080" "$image"
fi

# The external client is a network namespace with its own address, connected by a veth pair.
if ! ip -n "$client" route get "$machine_address" 2>/dev/null | grep -q " dev eth0 src $client_address "; then
	say "creating a client with the address $client_address"
	remove_client
	used=$(ip -4 route show root "$client_network"; ip -4 route show match "$client_network" | sed '/^default/d')
	[ -z "$used" ] || fail "the demo's client needs $client_network, which is already in use: $used"
	ip netns add "$client"
	ip link add "$client" type veth peer name eth0 netns "$client"
	ip addr add "$machine_address/30" dev "$client"
	ip link set "$client" up
	ip -n "$client" addr add "$client_address/30" dev eth0
	ip -n "$client" link set eth0 up
fi

request() { ip netns exec "$client" curl --silent --fail --max-time 2 "http://$machine_address:$port/"; }
all_tasks_respond() { [ "$(for _ in 1 2 3 4 5 6; do request; done | sort -u | wc -l)" -eq 3 ]; }
say "waiting for responses from three tasks to $client_address, a client at http://$machine_address:$port/"
wait_for "responses from the service" 60 all_tasks_respond || {
	"$bin/swarm" service ps --no-trunc web >&2
	exit 1
}
for _ in 1 2 3; do request; done
say "and to this machine, at http://localhost:$port/"
curl --silent --fail --max-time 2 "http://localhost:$port/"

cat <<EOF

The swarm runs. For this shell:

  export PATH=$bin:\$PATH DOCKER_HOST=$DOCKER_HOST

Then try, with \`swarm\` or with \`docker\`, which both talk to the swarm now:

  swarm service ps web                       its tasks, on this node
  curl localhost:$port                        one of them, the next one each time
  ip netns exec $client curl $machine_address:$port   as the client
  docker kill \$(docker ps -lq --filter label=com.docker.swarm.service.name=web)
  swarm service ps web                       the killed task and its replacement
  swarm service update --env-add COLOR=blue web
  swarm service create --name more --replicas 5 $image
  docker service ls
  docker node ls

\`make demo-down\` stops and removes all of it.
EOF
