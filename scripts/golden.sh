#!/bin/sh
# Records the stored bytes of a release in tests/golden/VERSION, from a cluster of one manager and one worker.
# usage: golden.sh VERSION
#
# Run it once per release, after `cargo build --profile test --workspace`. It needs jq. SWARM_BIN_DIR selects another build directory.
set -eu
cd "$(dirname "$0")/.."
destination=tests/golden/${1:?usage: golden.sh VERSION}
if [ -e "$destination" ]; then
	echo "golden: $destination exists, and must never be regenerated" >&2
	exit 1
fi
[ "${SWARM_ISOLATED:-}" = yes ] || exec sh scripts/isolated.sh sh scripts/golden.sh "$@"

bin=${SWARM_BIN_DIR:-$PWD/target/debug}
scratch=$(mktemp -d)
hosts=
# `testbed down` would remove other testbeds too.
trap '[ ! "$hosts" ] || sh crates/dev/testkit/src/scripts/sweep.sh "$hosts"; rm -rf "$scratch"' EXIT
trap 'exit 130' HUP INT TERM
"$bin/testbed" up 2 >"$scratch/hosts"
hosts=$(sed -n '1s/.* data in //p' "$scratch/hosts")
out=$scratch/out
mkdir -p "$out/api"

address() { awk -v host="$1" '$1 == host { print $2 }' "$scratch/hosts"; }
swarm() { DOCKER_HOST=unix://$hosts/h1/run/swarm.sock "$bin/swarm" "$@"; }
on_worker() { DOCKER_HOST=unix://$hosts/h2/run/swarm.sock "$@"; }
get() { curl --silent --fail --noproxy '*' --unix-socket "$hosts/h1/swarm/manager.sock" "http://manager/$1" | jq --sort-keys .; }
list() {
	[ "$1" != tasks ] || set -- "tasks?filters=$(jq -rn '{runtime: ["container", "attachment"]} | @uri')"
	get "$1"
}
create() { swarm service create --detach --no-resolve-image "$@"; }
has_tasks() { get tasks | jq --exit-status "map(select(.Status.State == \"$2\")) | length == $1"; }
has_snapshot() { ls "$hosts/h1/swarm/manager/snapshots" | grep -v tmp; }
is_updated() { get services/web | jq --exit-status '.UpdateStatus.State == "completed"'; }
wait_until() {
	for _ in $(seq 60); do
		if "$@" >/dev/null; then return; fi
		sleep 1
	done
	echo "golden: timed out waiting for $*" >&2
	get tasks | jq --compact-output '.[].Status' >&2
	exit 1
}

swarm init --advertise-addr "$(address h1)" --task-history-limit 3 --default-addr-pool 10.90.0.0/16 >/dev/null
on_worker "$bin/swarm" join --token "$(swarm join-token --quiet worker)" --advertise-addr "$(address h2)" "$(address h1):2377"
wait_until swarm node update --label-add zone=east h2
swarm network create --driver overlay --attachable --subnet 10.91.0.0/24 --gateway 10.91.0.1 --label tier=front front
echo password | swarm secret create --label owner=web password -
echo 'name={{.Service.Name}}' | swarm config create --label owner=web --template-driver golang settings -
echo obsolete | swarm config create obsolete -
create --name web --replicas 2 --label tier=front --container-label app=web --env COLOR=red --hostname 'web-{{.Task.Slot}}' \
	--network name=front,alias=www --publish 8080:80 --publish mode=host,target=53,protocol=udp \
	--secret source=password,target=db,uid=1,gid=2,mode=0440 --config source=settings,target=/settings \
	--mount type=volume,source=data,target=/data,volume-label=kind=data --mount type=tmpfs,target=/cache,tmpfs-size=1m \
	--constraint node.labels.zone==east --placement-pref spread=node.labels.zone --replicas-max-per-node 4 \
	--restart-condition on-failure --restart-delay 2s --restart-max-attempts 3 --restart-window 1m --stop-grace-period 1s \
	--update-parallelism 2 --update-order start-first --update-monitor 1s --update-failure-action rollback \
	--update-max-failure-ratio 0.25 --rollback-parallelism 2 --rollback-delay 1s --rollback-monitor 2s swarm-test/sleep:latest
# No node matches this service, so its options need no support from the machine.
create --name pending --constraint node.labels.zone==none --endpoint-mode dnsrr --generic-resource gpu=1 \
	--limit-cpu 0.5 --limit-memory 64m --limit-pids 50 --reserve-cpu 0.1 --reserve-memory 16m --memory-swap 128m --memory-swappiness 10 \
	--cap-add NET_ADMIN --cap-drop MKNOD --sysctl net.core.somaxconn=256 --ulimit nofile=512:1024 --oom-score-adj 100 \
	--dns 192.0.2.53 --dns-search example.com --dns-option ndots:2 --host db:192.0.2.7 --user 1:2 --group 3 --workdir /srv \
	--health-cmd true --health-interval 5s --health-retries 2 --health-timeout 1s --health-start-period 3s \
	--mount type=bind,source=/srv,target=/srv,readonly,bind-propagation=rslave --log-driver json-file --log-opt max-size=1m \
	--init --tty --read-only --stop-signal SIGINT --entrypoint sleep swarm-test/busybox:latest 1000
create --name job --mode replicated-job --entrypoint true swarm-test/busybox:latest
wait_until has_tasks 2 running
wait_until has_tasks 1 complete

# A worker stores the task defaults only if they are set.
get swarm | jq '.Spec | .TaskDefaults.LogDriver = {Name: "json-file", Options: {"max-size": "1m"}}' |
	curl -fsS --unix-socket "$hosts/h1/run/swarm.sock" -H 'Content-Type: application/json' -d @- \
		"http://localhost/swarm/update?version=$(get swarm | jq .Version.Index)"

# A restart moves the entries from the journal into the database. This PID namespace has only one manager.
manager=$(pidof swarm-manager)
kill "$manager"
wait_until test ! -e "/proc/$manager"
wait_until swarm node update --label-add zone=west h1

# Enabling autolock seals the data key and triggers a snapshot. The later changes are only in the log.
swarm update --autolock=true >/dev/null
swarm unlock-key --quiet >"$out/unlock-key"
wait_until has_snapshot
swarm join-token --rotate --quiet worker >/dev/null
wait_until swarm node update --label-add disk=ssd h1
swarm network create --driver overlay --internal --opt encrypted --ipv6 --subnet fd00:92::/64 --subnet 10.92.0.0/24 back
echo token | swarm secret create token -
echo welcome | swarm config create banner -
swarm config rm obsolete
create --name monitor --mode global --network front swarm-test/sleep:latest
create --name failing --restart-condition none --entrypoint false swarm-test/busybox:latest
swarm service update --detach --no-resolve-image --env-add COLOR=blue web
wait_until is_updated
wait_until has_tasks 1 failed
wait_until has_tasks 4 running
on_worker docker run --detach --name standalone --network front swarm-test/sleep:latest

# The daemons still run, so the archives hold what a crash would leave. The pause lets the worker flush its records.
record() {
	kinds='swarm nodes services tasks networks secrets configs'
	for kind in $kinds; do list "$kind" >"$out/api/$kind.json"; done
	sleep 2
	tar -czSf "$out/manager.tar.gz" -C "$hosts/h1/swarm/manager" . || return
	(cd "$hosts/h2/swarm" && tar -czSf "$out/agent.tar.gz" node.json certificates worker network-driver*.json) || return
	for kind in $kinds; do list "$kind" | cmp - "$out/api/$kind.json" || return; done
}
wait_until record
echo 'golden passphrase' >"$out/passphrase"
swarm backup --passphrase-file "$out/passphrase" "$out/backup"
date +%s >"$out/recorded-at"
chmod -R a+rX "$out"
chown -R --reference=tests "$out"
mv "$out" "$destination"
