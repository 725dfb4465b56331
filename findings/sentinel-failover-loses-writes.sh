#!/bin/sh
# Redis 7.0.15 (Debian 12): after a requested `SENTINEL FAILOVER` between healthy servers, the former primary still acknowledges writes
# for several seconds, and then discards them. So the `pre_stop` of examples/redis-sentinel pauses the writes first.
#
# Observed: `SET` on the former primary prints OK after Sentinel names the new one. In the end neither server has the key.
# Needs root, redis-server and redis-cli.
set -eu
[ $$ = 1 ] || exec unshare --net --pid --fork sh "$0"
redis-server --version | grep -F v=7.0.15
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
ip link set lo up

# usage: wait_for PATTERN PORT COMMAND...
wait_for() {
	pattern=$1
	shift
	for _ in $(seq 120); do
		if redis-cli -p "$@" 2>&1 | grep -q "$pattern"; then return; fi
		sleep 0.5
	done
	return 1
}

redis-server --port 7001 --dbfilename 1.rdb --repl-diskless-sync-delay 0 >1.log &
redis-server --port 7002 --dbfilename 2.rdb --repl-diskless-sync-delay 0 --replicaof 127.0.0.1 7001 >2.log &
wait_for link_status:up 7002 info
echo 'sentinel monitor main 127.0.0.1 7001 1' >sentinel.conf
redis-server sentinel.conf --sentinel >sentinel.log &

wait_for OK 26379 sentinel failover main
wait_for 7002 26379 sentinel get-master-addr-by-name main
redis-cli -p 7001 set row 1 | grep -x OK

wait_for link_status:up 7001 info
for port in 7001 7002; do redis-cli -p $port exists row | grep -x 0; done
