#!/bin/sh
# Runs the first steps of the README on three emulated Debian 13 machines. Then they lose power, and one of them its manager, its disk
# space, its memory and its firewall.
#
# `make test-long PART=guests` builds what this needs. UNPROTECTED=yes shows the stall that swarm.slice prevents.
set -eu
cd "$(dirname "$0")/../.."
[ "${SWARM_ISOLATED:-}" ] || exec sh scripts/isolated.sh sh tests/system/guests.sh
. tests/system/guests_lib.sh

dpkg-deb --extract "$package" "$work/package"
programs=$work/package/usr/bin:$roots/../tools/newest-docker/client
stall_seconds=90
# After this time the other managers would declare the node down.
stall_seconds_max=7

fetch() { laptop curl --fail --silent --show-error --max-time 120 "$@"; }
is_converged() { on 1 'swarm service ls --format "{{.Replicas}}"' | awk -F / '{ print } $1 != $2 { failed = 1 } END { exit failed || !NR }'; }
answers() { fetch https://shop.example.com && for each in $numbers; do fetch "http://192.0.2.$each:8080/" || return; done; }
list_containers() { on_all 'docker ps --all --format "{{.Names}}" --filter status=running --filter status=exited' | sort; }
run_on_h1() { on 1 "swarm service create --detach --quiet --init --constraint node.hostname==h1 --restart-condition none $1"; }

# Creates what the README takes for granted: images, files, and a name that points to a host.
prepare_first_steps() {
	expect "the guests boot" on_all 'systemctl is-active docker'
	# shellcheck disable=SC2016 # The guest expands the variables.
	on 1 'mkdir -p /www
		for image in myimage:1=80 myimage:2=80 shop=8080; do
			echo $image >/www/index.html
			tar -cC / busybox www | docker import --change "STOPSIGNAL SIGKILL" \
				--change "CMD [\"/busybox\", \"httpd\", \"-f\", \"-h\", \"/www\", \"-p\", \"${image#*=}\"]" - ${image%=*}
		done' >/dev/null
	mkdir -p "$work/project"
	printf 'FROM shop\nCOPY Dockerfile /www/\n' >"$work/project/Dockerfile"
	echo 'services: {app: {build: ., environment: {EDITED: "no"}}}' >"$work/project/compose.yml"
	echo '{version: "3.8", services: {app: {image: "myimage:1"}}}' >"$work/project/blog.yml"
	# No guest reaches Let's Encrypt.
	printf 'resolve shop.example.com:443:192.0.2.1\ninsecure\nfail\n' >"$work/.curlrc"
}

# A plan with changes exits with 2.
run_first_steps() {
	# shellcheck disable=SC2016 # The backticks are Markdown.
	sed -n '/^## First steps/,/^## Documentation/{ /^```sh/,/^```/{ /^```/!p } }' README.md |
		sed 's/^\(.*\) # after an edit.*/sed -i s,no,yes, compose.yml; \1 \&\& exit 1; [ $? -eq 2 ]/' >"$work/first_steps.sh"
	laptop env --chdir "$work/project" sh -ex "$work/first_steps.sh" </dev/null || fail "a step of the README"
	# The image of a deployer usually comes from a registry.
	on 1 'swarm stack grant blog --image myimage'
	expect "all services run" is_converged
}

check_power_cut() {
	list_containers >"$work/before"
	# The files of the installation must have reached the disk, as they have on a host that has run for a minute.
	on_all sync
	cut_power
	started=$(date +%s)
	power_on
	expect "the services answer after a power cut" answers
	echo "that took $(($(date +%s) - started)) s"
	expect "all services run" is_converged
	# The update of the stack may have been under way.
	repeated=$(list_containers | comm -13 "$work/before" - | grep -v -e shop_app -e blog_app | cut -d . -f 1,2 | uniq -d)
	[ ! "$repeated" ] || fail "these slots have started twice: $repeated"
}

check_dead_manager() {
	before=$(on 1 'pidof swarm-manager')
	on 1 "kill -KILL $before"
	expect "a killed manager returns" on 1 "pidof -o $before swarm-manager && swarm node ls"
}

# No other manager can take over in the remaining checks, and the guest has a whole core.
keep_one_guest() {
	on 1 'swarm service rm web shop_app blog_app; swarm service scale --detach shop=1'
	for other in 3 2; do
		expect "h$other is a worker" on 1 "swarm node demote h$other; swarm node ls --format '{{.Hostname}}{{.ManagerStatus}}' | grep -x h$other"
		pkill -KILL --pidfile "$work/h$other/pid"
	done
	numbers=1
}

check_full_disk() {
	run_on_h1 '--name writer shop /busybox sh -c "while :; do /busybox cat /dev/zero >>/file; /busybox sleep 1; done"'
	before=$(on 1 'pidof swarm-agent swarm-manager swarm-proxy')
	expect "the disk is full, also for root" on 1 '! fallocate --length 1M /probe || { rm /probe; false; }'
	expect "the doctor names the task" on 1 'swarm doctor | grep "the largest task is writer.1"'
	on 1 'swarm service rm writer' || fail "service rm on a full disk"
	expect "the space is free again" on 1 'fallocate --length 500M /probe && rm /probe'
	[ "$(on 1 'pidof swarm-agent swarm-manager swarm-proxy')" = "$before" ] || fail "a daemon has ended"
}

# usage: time_requests URL. Prints the longest response time in seconds.
time_requests() {
	until [ -e "$work/killed" ]; do
		fetch --no-fail --output /dev/null --write-out '%{time_total}\n' "$1" || echo 999
		sleep 0.5
	done | sort -n | tail -n 1
}

# The task leaks its last memory slowly, which keeps the kernel from killing it for a long time.
check_memory() {
	[ ! "${UNPROTECTED:-}" ] || on 1 'systemctl set-property --runtime swarm.slice MemoryMin=0 MemoryLow=0'
	# shellcheck disable=SC2016 # awk reads the field.
	free_mb=$(on 1 'cat /proc/meminfo' | awk '/^MemAvailable/ { print int($2 / 1024) }')
	leak="{ /busybox dd if=/dev/zero bs=1M count=$((free_mb - 50)); while /busybox dd if=/dev/zero bs=1M count=1; do /busybox usleep 200000; done; }"
	on 1 'sysctl --quiet vm.overcommit_memory=1'
	run_on_h1 "--name leak --log-driver none shop /busybox sh -c '$leak | /busybox dd of=/dev/null bs=2000M iflag=fullblock'"
	kills=$(grep -c 'Out of memory: Killed' "$work/h1/console.log" || true)
	# No task is involved in these requests. The manager delays each one by a second, because it has no credential.
	time_requests http://192.0.2.1/ >"$work/proxy" &
	clients=$!
	time_requests https://192.0.2.1:2376/_ping >"$work/manager" &
	clients="$clients $!"
	# The kernel alone may need many minutes. The watcher must not stall itself.
	on 1 "systemd-run --quiet --slice swarm.slice /busybox sh -c 'until grep -q \"some avg10=[5-9][0-9]\" /proc/pressure/memory; do sleep 2; done
		sleep $stall_seconds; ! grep -q \"some avg10=[5-9][0-9]\" /proc/pressure/memory || echo f >/proc/sysrq-trigger'"
	expect "the kernel kills the task" awk "/Out of memory: Killed/ { count++ } END { exit count <= $kills }" "$work/h1/console.log"
	touch "$work/killed"
	# shellcheck disable=SC2086 # One argument for each process.
	wait $clients
	echo "the slowest response of the proxy took $(cat "$work/proxy") s, and that of the manager $(cat "$work/manager") s"
	awk "\$1 > $stall_seconds_max { exit 1 }" "$work/proxy" "$work/manager" || fail "the task has frozen the proxy or the manager"
	expect "the service is removed" on 1 'swarm service rm leak'
	expect "all services run" is_converged
}

check_firewall() {
	laptop busybox httpd -p 192.0.2.254:80 -h "$work/project"
	on 1 'swarm network create --driver overlay back'
	run_on_h1 '--name client --network back shop'
	download='swarm service exec client /busybox timeout 20 /busybox wget -qO- http://192.0.2.254/Dockerfile'
	expect "a task reaches the outside" on 1 "$download"
	on 1 'systemctl restart nftables'
	expect "it does so after a restart of nftables" on 1 "$download"
	expect "the doctor reports dockerd's lost rules" on 1 'swarm doctor | grep "lacks the rules of dockerd"'
}

create_guests 1 2 3
power_on
prepare_first_steps
run_first_steps
check_power_cut
check_dead_manager
keep_one_guest
check_full_disk
check_memory
check_firewall
