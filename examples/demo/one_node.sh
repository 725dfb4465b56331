# Starts and removes a single node directly on this machine, where the three hosts cannot be created.
# shellcheck shell=sh

own_engine=unix://$demo_dir/docker.sock

start_one_node() {
	# Uses a running dockerd, or starts one with its data in the demo directory.
	if [ ! -f "$demo_dir/engine" ] && docker --host unix:///var/run/docker.sock version >/dev/null 2>&1; then
		echo unix:///var/run/docker.sock >"$demo_dir/engine"
		say "using the dockerd that runs here"
	fi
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
		wait_for "a response from dockerd" 60 engine h1 version
	fi
	start_agent
}

start_agent() {
	say "starting swarm-agent"
	start_process agent "$bin/swarm-agent" --state-dir "$demo_dir/agent" --host "unix://$demo_dir/swarm.sock" --hostname h1 \
		--docker-host "$(cat "$demo_dir/engine")" --manager-bin "$bin/swarm-manager"
	wait_for "a response from swarm-agent" 30 curl --silent --fail --unix-socket "$demo_dir/swarm.sock" http://localhost/_ping
}

remove_one_node() {
	node_id=
	[ ! -f "$demo_dir/node-id" ] || node_id=$(cat "$demo_dir/node-id")
	# The agent is the network driver. Without it dockerd needs minutes to remove the containers.
	if [ -n "$node_id" ] && engine_is_up && ! running_pid "$demo_dir/agent.pid" "$demo_dir/agent" >/dev/null; then
		{ start_agent && wait_for "a response from the manager" 30 swarm node ls; } || say "continuing without the agent"
	fi
	if running_pid "$demo_dir/agent.pid" "$demo_dir/agent" >/dev/null; then
		if [ -n "$node_id" ]; then
			services=$(swarm_on h1 service ls --quiet 2>/dev/null || true)
			if [ -n "$services" ]; then
				say "removing services"
				# shellcheck disable=SC2086 # One argument for each service.
				swarm_on h1 service rm $services >/dev/null
				no_containers() { [ -z "$(demo_containers)" ]; }
				wait_for "end of the services" 60 no_containers || true
			fi
			say "leaving the swarm"
			swarm_on h1 leave --force >/dev/null || true
		fi
		stop_process "$demo_dir/agent.pid" "$demo_dir/agent" swarm-agent
	fi
	# The manager outlives its agent by design, so it still runs if leaving failed.
	for cmdline in /proc/[0-9]*/cmdline; do
		if { tr '\0' '\n' <"$cmdline"; } 2>/dev/null | grep -q "^$demo_dir/agent"; then
			pid=${cmdline#/proc/}
			kill -9 "${pid%/cmdline}" 2>/dev/null || true
		fi
	done

	# Removes the containers that a broken demo left behind.
	if [ -n "$node_id" ] && engine_is_up; then
		for id in $(demo_containers); do engine h1 rm --force "$id" >/dev/null; done
	fi
	remove_networks
	if engine_is_up; then
		# shellcheck disable=SC2086 # One argument for each image.
		engine h1 image rm --force $images >/dev/null 2>&1 || true
		engine h1 volume rm --force swarm-demo-orders >/dev/null
	fi
	if [ -f "$demo_dir/engine" ] && [ "$(cat "$demo_dir/engine")" = "$own_engine" ]; then
		stop_process "$demo_dir/dockerd.pid" "$demo_dir/docker" dockerd
		restore_network
		# A killed dockerd leaves its mounts behind.
		sed -n "s|^[^ ]* \($demo_dir/[^ ]*\) .*|\1|p" /proc/mounts | sort -r | while read -r mounted; do
			umount --lazy "$mounted"
		done
	fi
}

engine_is_up() { [ -f "$demo_dir/engine" ] && engine h1 version >/dev/null 2>&1; }
# Lists the containers of the demo's tasks. An existing engine may run others.
demo_containers() {
	for id in $(engine h1 ps --all --quiet --filter label=com.docker.swarm.node.id); do
		name=$(engine h1 inspect --format '{{index .Config.Labels "com.docker.swarm.node.id"}}' "$id")
		if [ "$name" = "$node_id" ]; then echo "$id"; fi
	done
}

# dockerd leaves its bridges and its firewall rules behind when it stops.
restore_network() {
	[ -f "$demo_dir/network-before" ] || return 0
	read -r forwarding policy <"$demo_dir/network-before"
	for table in filter nat; do
		# Rules go first, because a chain cannot be deleted while a rule refers to it.
		iptables-save -t "$table" | sed -n '/DOCKER\|docker0\|docker_gwbridge/s/^-A //p' | while read -r rule; do
			# shellcheck disable=SC2086 # A rule is several arguments, none of them quoted.
			iptables -t "$table" -D $rule
		done
		iptables-save -t "$table" | sed -n 's/^:\(DOCKER[^ ]*\) .*/\1/p' | while read -r chain; do
			iptables -t "$table" -X "$chain"
		done
	done
	iptables -P FORWARD "$policy"
	echo "$forwarding" >/proc/sys/net/ipv4/ip_forward
	for bridge in docker0 docker_gwbridge; do ip link del "$bridge" 2>/dev/null || true; done
}

# Computes the prefix of an agent's kernel objects, as agent/dataplane does.
prefix_of() {
	hash=2166136261
	rest=$1
	while [ -n "$rest" ]; do
		first=${rest%"${rest#?}"}
		rest=${rest#?}
		hash=$(((hash ^ $(printf '%d' "'$first")) * 16777619 & 4294967295))
	done
	printf 'sw%06x' $((hash & 16777215))
}

# Removes the networks that a killed agent left behind.
remove_networks() {
	prefix=$(prefix_of "$demo_dir/agent")
	for pinned in /run/netns/"$prefix"-*; do
		[ -e "$pinned" ] || continue
		name=${pinned#/run/netns/}
		ip -n "$name" link del vx0 2>/dev/null || true
		ip netns del "$name"
	done
	for device in "${prefix}up" "${prefix}in"; do
		ip link del "$device" 2>/dev/null || true
		for direction in -i -o; do
			iptables -w -D FORWARD "$direction" "$device" -j ACCEPT 2>/dev/null || true
		done
	done
	for table in "$prefix" "$prefix-isolation"; do
		nft delete table ip "$table" 2>/dev/null || true
	done
	if engine_is_up; then
		for id in $(engine h1 network ls --quiet --filter "driver=$prefix"); do
			engine h1 network rm "$id" >/dev/null 2>&1 || true
		done
	fi
	rm -f "/run/docker/plugins/$prefix.sock"
}
