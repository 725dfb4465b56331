#!/bin/sh
# Takes a swarm of an earlier release through `swarm host upgrade` under traffic, partly back and forth again, and then restores its
# backup. Three managers and a worker run under a real systemd. usage: host_upgrade.sh OLD_PROGRAMS NEW_PROGRAMS
#
# upgrade.sh builds both directories. Needs debootstrap, systemd-container, dpkg-dev and jq.
set -eu
cd "$(dirname "$0")/../.."
[ "${SWARM_ISOLATED:-}" ] || exec sh scripts/isolated.sh sh tests/system/host_upgrade.sh "$@"
. tests/system/hosts_lib.sh

old_programs=$(realpath "$1")
new_programs=$(realpath "$2")
postgres=swarm-example/postgres:1
expect_seconds=300

fetch() { laptop curl --fail --silent --show-error --max-time 20 "$@"; }
fetch_route() { fetch --cacert "$work/routes.pem" --resolve "shop.example.com:443:192.0.2.$1" https://shop.example.com; }
fetch_from_all() { for each in $numbers; do fetch_route "$each" && fetch "http://192.0.2.$each:8080" || return; done; }
serves() { fetch_route 1 | grep -x "$1"; }
query() { on 4 "docker exec \$(docker ps --quiet --filter name=db.1[.]) psql -qAtc '$1'"; }
read_writer_log() { on 1 'docker logs $(docker ps --quiet --filter name=writer.1)'; }
count_commits() { read_writer_log | wc -l; }
last_run() { swarm service runs --format '{{.Run}} {{.State}}' report | awk '/ucceeded/ && $1 > last { last = $1 } END { print +last }'; }
exceeds() { [ "$("$2")" -gt "$1" ]; }
update_state_is() { [ "$(swarm service inspect --format '{{.UpdateStatus.State}}' web)" = "$1" ]; }
as_user() { user=$1 && shift && laptop docker --context "$user" "$@"; }
call_api() { path=$1 && shift && fetch --unix-socket "/proc/$(init_of 1)/root/run/swarm/swarm.sock" "$@" "http://localhost/$path"; }
has_managers() { [ "$(on 3 'swarm node ls' | grep -c 'Reachable\|Leader')" = "$1" ]; }
list_services() { swarm service ls --format '{{.ID}} {{.Name}} {{.Image}}'; }
list_tasks() { swarm service ps --format '{{.ID}} {{.Node}} {{.DesiredState}}' web db writer blog_app | sort; }
list_containers() {
	on_all 'docker ps --all --quiet --filter "name=(web|db|writer|blog_app)[.]" |
		xargs -r docker inspect --format "{{.Name}} {{.State.Status}} {{.State.StartedAt}}"' | sort
}

create_swarm() {
	host add ops@h1 ops@h2 ops@h3 ops@h4
	laptop docker context use swarm
	# The first start of a debug build on a busy machine can take longer than two heartbeats of 5 s.
	swarm update --proxy=on --api=on --dispatcher-heartbeat 20s
	# A new manager then needs a snapshot, as in a swarm that has run for a while.
	call_api swarm | jq '.Spec | .Raft += {SnapshotInterval: 20, LogEntriesForSlowFollowers: 10}' |
		call_api "swarm/update?version=$(call_api swarm | jq .Version.Index)" --json @-
	for version in 1 2; do
		on 1 "mkdir -p /www && echo $version >/www/index.html && tar -cC / busybox www |
			docker import --change 'CMD [\"/busybox\", \"httpd\", \"-f\", \"-h\", \"/www\"]' - web:$version"
	done
	for number in 1 4; do on "$number" 'docker load --quiet' <"$roots/../examples/postgres.tar"; done
}

start_services() {
	swarm network create --driver overlay back
	set -- service create --quiet --update-monitor 1s
	swarm "$@" --name web --init --replicas 4 --route shop.example.com:80 --publish 8080:80 web:1
	swarm service update --detach --canary 1 --canary-share 50 --image web:2 web
	swarm service create --detach --name report --schedule '* * * * *' web:1 /busybox true
	set -- "$@" --no-resolve-image --network back
	swarm "$@" --name db --constraint node.hostname==h4 --sticky-volumes --mount source=rows,target=/var/lib/postgresql $postgres
	expect "the database starts" query 'create table if not exists entries (id uuid primary key)'
	# The writer prints each committed id. It has one connection, and ends with it.
	swarm "$@" --name writer --constraint node.hostname==h1 --stop-signal KILL $postgres sh -c 'until pg_isready -qh db; do sleep 1; done
		while echo "insert into entries values (gen_random_uuid()) returning id;"; do sleep 0.1; done | psql -qAth db -v ON_ERROR_STOP=1'
	swarm route ca >"$work/routes.pem"
}

create_users() {
	swarm user create ci --role deployer --stack blog --output "$work/ci.tar"
	swarm user create board --role viewer --cluster --output "$work/board.tar"
	for name in ci board; do laptop docker context import $name "$work/$name.tar"; done
	swarm stack grant blog --image web
	echo '{version: "3.8", services: {app: {image: "web:1", init: true}}}' >"$work/blog.yml"
	swarm --context ci stack deploy --quiet --compose-file "$work/blog.yml" blog
}

check_application() {
	expect "all hosts serve the route and the port" fetch_from_all
	expect "the old tasks get requests" serves 1
	expect "the canary gets requests" serves 2
	update_state_is updating || fail "the canary does not wait"
	expect "the writer commits" exceeds "$(count_commits)" count_commits
	expect "the schedule runs" exceeds "$(last_run)" last_run
	same "the deployer sees only its stack" "$(as_user ci service ls --format '{{.Name}}')" blog_app
	same "the viewer sees all services" "$(as_user board service ls --quiet | wc -l)" 5
	! as_user board service rm web 2>/dev/null || fail "a viewer has removed a service"
}

send_requests() {
	while [ -e "$work/sending" ] && init_of 1 >/dev/null; do
		fetch_from_all || echo "through h$each at $(date +%T)" >&2
		sleep 0.2
	done >"$work/responses" 2>"$work/failures"
}

# usage: under_traffic COMMAND... Checks that the command does not disturb the application.
under_traffic() {
	tasks=$(list_tasks)
	containers=$(list_containers)
	same "eight containers run" "$(echo "$containers" | grep -c ' running ')" 8
	touch "$work/sending"
	send_requests &
	client=$!
	"$@"
	check_application
	rm "$work/sending"
	wait "$client"
	same "$(wc -l <"$work/responses") requests succeed, and none fails" "$(cat "$work/failures")" ''
	same "no task is replaced" "$(list_tasks)" "$tasks"
	same "no container restarts" "$(list_containers)" "$containers"
}

upgrade_hosts() {
	programs=$new_programs
	host upgrade
	same "all hosts have the new version" "$(on_all 'swarm --version' | uniq)" "$(swarm --version)"
	expect "no replaced program runs" on_all '! ls -l /proc/[0-9]*/exe 2>/dev/null | grep "/usr/bin/swarm.* (deleted)"'
	expect "the doctor finds no error" on 1 'swarm doctor | tee /dev/stderr | grep "errors: 0"'
}

# usage: rejoin_manager NUMBER WHAT
rejoin_manager() {
	on 3 "swarm node demote h$1"
	expect "h$1 is a worker" on "$1" '! systemctl is-active swarm-manager && [ ! -e /var/lib/swarm/manager ]'
	on "$1" ': >/var/lib/swarm/manager.log'
	on 3 "swarm node promote h$1"
	expect "$2" on "$1" 'grep "installed a snapshot from the leader" /var/lib/swarm/manager.log'
	expect "h$1 is a manager again" has_managers 3
}

# The two other managers have the same release whenever one rejoins, so that release leads.
mix_releases() {
	programs=$old_programs
	host upgrade --allow-downgrade h2 h4
	rejoin_manager 2 "an old manager gets the snapshot of a new leader"
	host upgrade --allow-downgrade h3
	rejoin_manager 1 "a new manager gets the snapshot of an old leader"
	upgrade_hosts
}

check_changes_after_upgrade() {
	swarm service promote web >/dev/null
	expect "the canary is promoted" update_state_is completed
	sed -i s/web:1/web:2/ "$work/blog.yml"
	swarm --context ci stack deploy --quiet --compose-file "$work/blog.yml" blog
	read_writer_log | sort >"$work/committed"
	swarm service rm writer
	swarm service update --quiet --force --constraint-rm node.hostname==h4 db
	expect "the next task of the database returns to its volume" query 'select 1'
	check_rows
	swarm backup enable file:///var/backups/volumes --key-file "$work/backup.key"
	swarm backup run --quiet rows || fail "the upgraded hosts do not save a volume"
}

check_rows() {
	same "all $(wc -l <"$work/committed") committed rows exist" "$(query 'select id from entries' | sort | comm -13 - "$work/committed")" ''
}

save_backup() {
	services=$(list_services)
	on 1 'echo "a passphrase for the test" >/passphrase && swarm backup --passphrase-file /passphrase /backup'
}

check_restore() {
	lost_nodes=$(swarm node ls --quiet --filter role=manager | xargs)
	for number in 3 2 1; do on "$number" 'swarm leave --force'; done
	on 1 'swarm restore --passphrase-file /passphrase --advertise-addr 192.0.2.1 /backup'
	on 1 "swarm node rm --force $lost_nodes"
	same "the backup of the old release has all services" "$(list_services)" "$services"
	expect "the restored route serves the old version under its certificate" serves 1
	expect "the restored writer commits" exceeds 0 count_commits
	check_rows
	swarm user resume ci board
	same "the restored deployer keeps its credential" "$(as_user ci service ls --format '{{.Name}}')" blog_app
}

programs=$old_programs
boot_hosts docker docker docker docker
create_swarm
start_services
create_users
check_application
save_backup
under_traffic upgrade_hosts
under_traffic mix_releases
check_changes_after_upgrade
check_restore
