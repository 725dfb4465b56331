#!/bin/sh
# Removes everything that up.sh started. The script is idempotent and also cleans up after a failed demo.
set -eu
. "$(dirname "$0")/lib.sh"
. "$here/one_node.sh"
become_root

if [ ! -d "$demo_dir" ]; then
	say "nothing to remove"
	exit 0
fi
rm -f "$demo_dir/ready"
stop_process "$demo_dir/visitors.pid" "https://shop.localhost:$port" "the visitors"
stop_process "$demo_dir/balancer.pid" "-lp$SWARM_BED_LABEL" "the load balancer"
if [ -f "$demo_dir/engine" ]; then
	remove_one_node
elif [ -x "$demo_dir/testbed" ]; then
	say "removing the hosts"
	"$demo_dir/testbed" down >/dev/null
fi
rm -rf --one-file-system "$demo_dir"
say "everything is removed"
