#!/bin/sh
# Creates a Docker swarm to try `swarm adopt` on. The scenario `adoption` starts from it.
#
#     sh examples/images.sh --make postgres
#     testbed up 3 --ssh
#     testbed run h1 sh "$PWD/examples/migrate/up.sh" [MANAGERS]
#
# The first MANAGERS hosts are managers (default 2), and h3 has the data. /run/migrate on h1 gets the values of the secrets, and the
# file `traffic` with a line for each request, row and run of the job.
set -eu
: "${SWARM_BED:?run this script on a test host}"
here=$(cd "$(dirname "$0")" && pwd)
managers=${1:-2}
export DOCKER_HOST=unix:///run/docker.sock
mkdir /run/migrate
cd /run/migrate

on() {
	socket=$SWARM_BED/$1/run/docker.sock
	shift
	docker --host "unix://$socket" "$@"
}

wait_for() {
	deadline=$(($(date +%s) + 300))
	until "$@" >last-try 2>&1; do
		[ "$(date +%s)" -lt "$deadline" ] || {
			echo "up: timeout: $*: $(cat last-try)" >&2
			exit 1
		}
		sleep 0.3
	done
}

# Runs a command in the task of a service on h3.
in_task() {
	container=$(on h3 ps --quiet --filter "name=$1")
	shift
	on h3 exec "$container" "$@"
}

has_converged() {
	docker service ls --format '{{.Name}} {{.Replicas}}' >replicas && ! grep -Ev ' (1/1|2/2|3/3|.*1/1 completed.)$' replicas
}

cp "$(command -v busybox)" httpd
tar -c httpd | docker import - swarm-test/httpd:latest
docker save --output httpd.tar swarm-test/httpd:latest
docker swarm init --advertise-addr eth0 --task-history-limit 3 --dispatcher-heartbeat 20s >/dev/null
joins=
for number in 1 2 3; do
	role=worker
	[ "$number" -gt "$managers" ] || role=manager
	{
		address=$(getent hosts "h$number" | cut -d ' ' -f 1)
		[ "$number" -eq 1 ] || on "h$number" swarm join --advertise-addr "$address" --token "$(docker swarm join-token --quiet $role)" h1:2377
		on "h$number" load --quiet --input httpd.tar
		on "h$number" load --quiet --input "${CARGO_TARGET_DIR:-$here/../../target}/examples/postgres.tar"
	} &
	joins="$joins $!"
done
for join in $joins; do wait "$join"; done

setsid socat -u TCP-LISTEN:5140,fork,reuseaddr OPEN:traffic,creat,append </dev/null >/dev/null 2>&1 &
{ printf '\000\377\r\n' && head -c 3000 /dev/urandom && echo; } >key
printf 'no service uses this\n\n' >spare
docker secret create key key
docker secret create --label owner=ops spare spare

# Docker rejects the update of a node while that node registers.
wait_for docker node update --availability pause --label-add zone=east h1
wait_for docker node update --availability pause --label-add zone=west h2
docker stack deploy --resolve-image never --compose-file "$here/ledger.yml" ledger
wait_for in_task ledger_archive sh -c 'echo written under Docker >/data/note'
wait_for in_task ledger_db true
wait_for docker node update --availability active h1
wait_for docker node update --availability active h2

docker stack deploy --resolve-image never --compose-file "$here/shop.yml" shop
docker service create --detach --no-resolve-image --name seed --mode replicated-job --network ledger_default \
	--log-driver syslog --log-opt syslog-address=tcp://h1:5140 --log-opt tag=seed swarm-test/busybox:latest echo seeded once
wait_for in_task ledger_db psql -c 'create table entries (id uuid primary key)'
wait_for has_converged
# Docker's routing mesh needs forwarding. Its namespace inherits the setting from the machine, not from the test host.
[ ! -e /proc/net/ip_vs ] || nsenter --net=/run/docker/netns/ingress_sbox sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'
on h3 run --detach --name legacy --hostname legacy --network shop_default --network-alias reports swarm-test/web:1
for event in served committed seeded; do wait_for grep -q ": $event " traffic; done
cat replicas
