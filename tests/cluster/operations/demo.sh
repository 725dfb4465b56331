# Checks the demo. It needs its own network and mount namespaces.
set -eux
cd "$(dirname "$0")/../../.."
# The port keeps this demo apart from one of the developer. The next run removes what a killed run has left.
export SWARM_DEMO_PORT=1844$SWARM_DEMO_NODES
. examples/demo/lib.sh
ip link set lo up
# Hides the machine's dockerd.
mount -t tmpfs demo /run
trap 'sh examples/demo/down.sh' EXIT

# Runs the command that the demo has printed after these words.
try() { sh -c "$(echo "$printed" | sed -n "s/^ *$1  *//p" | grep . || echo false)"; }
shop_shows() { request "https://shop.localhost:$port/" | grep "$1"; }
nodes_show() { [ "$(swarm node ls | grep -c "$2")" = "$1" ]; }
log_in() {
	link=$(echo "$printed" | grep -o 'https://.*/ui/login#.*')
	origin=${link%/ui/*}
	request --max-time 60 --header "Origin: $origin" --data "{\"Code\": \"${link#*#}\"}" "$origin/swarm/session"
}

printed=$(sh examples/demo/up.sh)
wait_for "all managers" 120 nodes_show "$SWARM_DEMO_NODES" 'Leader\|Reachable'
wait_for "a page with the stock from the API" 120 shop_shows '[0-9] jars'
services=$(swarm service ls --quiet)
printed=$(sh examples/demo/up.sh)
[ "$(swarm service ls --quiet)" = "$services" ]

try "Enable backups"
try "take one"
try "and restore it"

if [ "$SWARM_DEMO_NODES" = 3 ]; then
	try "Cut the leader off"
	wait_for "a new leader" 120 nodes_show 1 'Down.*Unreachable'
	log_in
	try "and reconnect it"
	wait_for "the old leader" 120 nodes_show 3 'Ready.*\(Leader\|Reachable\)'
	try "Drain a node"
	try "Roll an update" >/dev/null
	wait_for "the new version" 120 shop_shows "Version 2"
else
	log_in
fi

sh examples/demo/down.sh
[ ! -e "$demo_dir" ]
[ -z "$("$SWARM_BIN_DIR/testbed" list && ip netns list && ss --no-header --listening --tcp && ip -brief link show up | sed 1d)" ]
