#!/bin/sh
# Starts three managers and a shop on this machine, and prints a login link for the web UI. README.md describes the settings.
set -eu
. "$(dirname "$0")/lib.sh"
. "$here/one_node.sh"

# The build runs as the calling user, before the script becomes root.
build_demo() {
	say "building; the first time takes several minutes"
	sh scripts/web.sh
	. scripts/lib/build.sh
	create_no_incremental_caches
	SWARM_BIN_DIR=$target/debug

	# The script `swarm` beside this one adds the backups at their first use. From then on, they must match the other programs.
	if [ -e "$SWARM_BIN_DIR/swarm-backup" ]; then
		build_cluster --package swarm-backup
	else
		build_cluster
	fi
}

# Prints a swarm command and runs it. Arguments: host, arguments of swarm.
show() {
	(
		host=$1
		shift
		printf '\n%s$ swarm %s\n' "$host" "$*"
	)
	swarm_on "$@"
}

start_three_hosts() {
	say "creating three hosts from namespaces, each with its own dockerd"
	# The copy can still remove the hosts after `cargo clean`.
	cp "$bin/testbed" "$demo_dir/testbed" || exit
	if ! "$demo_dir/testbed" up 3 >/dev/null; then
		"$demo_dir/testbed" down >/dev/null || exit
		say "this machine cannot run three hosts, so the demo has one node"
		return 1
	fi
	name_and_directory=$("$demo_dir/testbed" list) || exit
	echo "${name_and_directory%% *}" >"$demo_dir/testbed-name"
	ln -s "${name_and_directory#*  }" "$bed"
	start_process balancer socat "-lp$SWARM_BED_LABEL" "TCP-LISTEN:$port,bind=127.0.0.1,reuseaddr,nodelay,fork,max-children=200" \
		"EXEC:sh examples/demo/forward.sh,nofork"
}

form_cluster() {
	if ! has_three_hosts; then
		show h1 init --advertise-addr 127.0.0.1 --listen-addr 127.0.0.1:2377
		swarm node ls --quiet >"$demo_dir/node-id"
		return
	fi
	show h1 init --advertise-addr "$(address_of h1)"
	show h1 join-token manager
	token=$(swarm join-token --quiet manager)
	for host in h2 h3; do
		show "$host" join --token "$token" "$(address_of h1):2377"
	done
}

# The images need no registry: they consist of busybox and the scripts in shop/image.
load_images() {
	say "building the images"
	files=$demo_dir/image
	cp -R "$here/shop/image" "$files"
	mkdir "$files/tmp"
	cp "$(command -v busybox)" "$files/bin/busybox"
	for applet in $(busybox --list | grep -vx busybox); do ln -s busybox "$files/bin/$applet"; done
	for image in $images; do
		name=${image#*/}
		tar -C "$files" -c . | engine h1 import --change "CMD [\"shop\", \"${name%:*}\"]" --change "ENV VERSION=${name#*:}" - "$image" >/dev/null
	done
	for host in $(connected_hosts | sed 1d); do
		# shellcheck disable=SC2086 # One argument for each image.
		engine h1 save $images | engine "$host" load >/dev/null
	done
}

deploy() {
	show h1 update --api=on --ui-host swarm.localhost --proxy=on --proxy-https-port "$port" --proxy-http-port "$((port + 1))"
	show h1 node update --label-add storage=ssd "$(connected_hosts | tail -n 1)"
	openssl rand -hex 16 | show h1 secret create db-password -
	show h1 stack deploy --detach --resolve-image never --compose-file examples/demo/shop/stack.yml shop
	show h1 service create --detach --no-resolve-image --name preview --route preview.localhost:8080 shop.example/web:2
	wait_for "the start of all tasks" 240 all_tasks_run || {
		swarm stack ps --no-trunc shop >&2
		exit 1
	}
	swarm route ca >"$demo_dir/ca.pem"
	wait_for "a response from the shop" 90 request "https://shop.localhost:$port/"
	start_process visitors sh "$here/visitors.sh" "https://shop.localhost:$port"
}

all_tasks_run() {
	replicas=$(swarm service ls --format '{{.Replicas}}') && ! echo "$replicas" | grep -qv '^\([1-9][0-9]*\)/\1$'
}

is_running() {
	[ -f "$demo_dir/ready" ] && running_pid "$demo_dir/visitors.pid" "https://shop.localhost:$port" >/dev/null
}

print_summary() {
	link=$(swarm ui 2>"$demo_dir/link.log") || fail "$(cat "$demo_dir/link.log")"
	demo=${SWARM_DEMO_PORT:+SWARM_DEMO_PORT=$port }examples/demo
	cat <<EOF

The shop runs at https://shop.localhost:$port/. \`make demo-down\` removes everything.
The cluster signs its own certificates, so your browser will warn about them.
If the browser is on another machine, first run there: ssh -L $port:127.0.0.1:$port $(hostname)

Log in to the web UI. The link works once, within five minutes; \`$demo/swarm ui\` prints another.

  $link

Open the cluster map, and try:

EOF
	if has_three_hosts; then
		echo "  Cut the leader off   $demo/leader cut-off"
		echo "    and reconnect it   $demo/leader reconnect"
		node=h2
	else
		echo "  Scale a service      $demo/swarm service scale shop_worker=5"
		node=h1
	fi
	echo "  Drain a node         $demo/swarm node update --availability drain $node"
	echo "    and use it again   $demo/swarm node update --availability active $node"
	echo "  Roll an update       $demo/swarm service update --no-resolve-image --image shop.example/web:2 shop_web"
	echo "  Enable backups       $demo/swarm backup enable file://$demo_dir/backups --key-file $demo_dir/backups.key"
	echo "    take one           $demo/swarm backup run"
	echo "    and restore it     $demo/swarm volume restore swarm-demo-orders"
}

cd "$here/../.."
[ -n "${SWARM_BIN_DIR:-}" ] || build_demo
SWARM_BIN_DIR=$(cd "$SWARM_BIN_DIR" && pwd -P)
export SWARM_BIN_DIR
become_root

if is_running; then
	say "the demo already runs; to start afresh, run \`make demo-down\` first"
	if has_three_hosts; then sh "$here/leader" reconnect; fi
else
	[ ! -d "$demo_dir" ] || sh "$here/down.sh"
	[ -z "$(ss --no-header --listening --tcp "sport = $port")" ] || fail "port $port is in use; choose another with SWARM_DEMO_PORT"
	mkdir -m 755 "$demo_dir"
	ln -s "$SWARM_BIN_DIR" "$bin"
	if [ "${SWARM_DEMO_NODES:-3}" = 1 ] || ! start_three_hosts; then start_one_node; fi
	load_images
	form_cluster
	deploy
	: >"$demo_dir/ready"
fi
wait_for "a response from the web UI" 90 request "https://swarm.localhost:$port/ui/"
wait_for "a response from the leader" 90 swarm node ls
show h1 node ls
show h1 service ls
print_summary
