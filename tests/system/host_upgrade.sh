#!/bin/sh
# Takes a swarm of an earlier release through `swarm host upgrade` under traffic, partly back and forth again, and then restores its
# backups. Three managers and a worker run under a real systemd. usage: host_upgrade.sh OLD_PROGRAMS NEW_PROGRAMS
#
# The swarm has a route with a waiting canary, a database with a writer, a scheduled job, the stack `blog` of a deployer, the Compose
# project `notes`, and a backup in each minute. All steps before the first upgrade use only what the earlier release can do.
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
# The project has one file in each kind of storage. Each entry is the port of a service and a folder that it serves.
project_volumes='8081/named 8081/bind 8081/anonymous 8082/declared'
project_containers='8081/container 8082/container'

fetch() { laptop curl --fail --silent --show-error --max-time 20 "$@"; }
fetch_route() { fetch --cacert "$work/routes.pem" --resolve "shop.example.com:443:192.0.2.$1" https://shop.example.com; }
fetch_from() { fetch_route "$1" && fetch "http://192.0.2.$1:8080" && fetch "http://192.0.2.$1:8081"; }
fetch_from_all() { for each in $numbers; do fetch_from "$each" || return; done; }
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
list_services() { on "$1" "swarm service ls --format '{{.ID}} {{.Name}} {{.Image}}'"; }
list_tasks() { swarm service ps --format '{{.ID}} {{.Node}} {{.DesiredState}}' web db writer blog_app notes_app notes_cache | sort; }
list_backups() { swarm backup ls --format '{{.Name}} {{.Status}}'; }
last_backup_time() { swarm backup ls --format '{{.Time}}' "$1" | sed -n 1p; }
has_backup_since() { time=$(last_backup_time "$2") && [ "$time" ] && [ "$(date --date "$time" +%s)" -gt "$1" ]; }
deploy_blog() { swarm --context ci stack deploy --quiet --compose-file "$work/blog.yml" blog; }
deploy_project() { on 2 'cd /srv/notes && swarm stack deploy --quiet --compose notes'; }
list_containers() {
	on_all 'docker ps --all --quiet --filter "name=(web|db|writer|blog_app|notes_app|notes_cache)[.]" |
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
	on 1 'tar -cC / busybox www | docker import --change "VOLUME /www/declared" - cache:1'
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
	echo '{version: "3.8", services: {app: {image: "web:1", init: true, volumes: ["posts:/posts"]}}, volumes: {posts: {}}}' >"$work/blog.yml"
	deploy_blog
	swarm --context ci service exec blog_app /busybox touch /posts/first
}

deploy_first_project() {
	on 2 'mkdir -p /srv/notes/files && echo bind >/srv/notes/files/note && cat >/srv/notes/compose.yaml' <<-'END'
		services:
		  app:
		    image: web:1
		    init: true
		    ports: ["8081:80"]
		    environment: {EDITION: first}
		    volumes: ["data:/www/named", "./files:/www/bind", "/www/anonymous"]
		  cache:
		    image: cache:1
		    command: /busybox httpd -f -h /www
		    init: true
		    ports: ["8082:80"]
		    environment: {EDITION: first}
		volumes:
		  data:
	END
	deploy_project

	write_notes notes_app named anonymous container
	write_notes notes_cache declared container
}

# usage: write_notes SERVICE FOLDER...
write_notes() {
	service=$1
	shift
	for folder; do swarm service exec "$service" /busybox sh -c "/busybox mkdir -p /www/$folder && echo $folder >/www/$folder/note"; done
}

# usage: has_notes PORT/FOLDER...
has_notes() {
	for entry; do [ "$(fetch "http://192.0.2.4:$entry/note")" = "${entry#*/}" ] || { echo "$entry lacks its note" && return 1; }; done
}

# usage: enable_backups [FLAG]...
enable_backups() { swarm backup enable file:///mnt/shared/backups --key-file "$work/shared/backup.key" --keep last=100 "$@"; }

# Leaves a file with the state, and a copy of the target that only the old release has written.
save_backups() {
	services=$(list_services 1)
	read_writer_log | sort >"$work/saved_rows"
	enable_backups
	swarm backup run --quiet || fail "the old release takes no backup"
	saved_at=$(last_backup_time notes_data)
	cp -a "$work/shared/backups" "$work/shared/old-backups"
	on 1 'echo "a passphrase for the test" >/passphrase && swarm backup --passphrase-file /passphrase /backup'

	enable_backups --schedule '* * * * *'
}

check_application() {
	started_at=$(date +%s)
	expect "all hosts serve the route and the port" fetch_from_all
	expect "the old tasks get requests" serves 1
	expect "the canary gets requests" serves 2
	update_state_is updating || fail "the canary does not wait"
	expect "the writer commits" exceeds "$(count_commits)" count_commits
	expect "the schedule runs" exceeds "$(last_run)" last_run
	expect "the project has all its files" has_notes $project_volumes $project_containers
	for name in state rows blog_posts notes_data /srv/notes/files; do
		expect "the schedule saves $name" has_backup_since "$started_at" $name
	done
	same "the deployer sees only its stack" "$(as_user ci service ls --format '{{.Name}}')" blog_app
	same "the viewer sees all services" "$(as_user board service ls --quiet | wc -l)" 7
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
	same "ten containers run" "$(echo "$containers" | grep -c ' running ')" 10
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

check_upgrade_plan() {
	programs=$new_programs
	listed=$(host upgrade --dry-run | sed -n 's/.* --label-add swarm.volume.sticky=false //p')
	same "the plan lists the blog, which stops failing over" "$(echo "$listed" | grep -cx blog_app)" 1
	same "the plan omits the sticky database" "$(echo "$listed" | grep -cx db)" 0
	programs=$old_programs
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

deploy_unchanged_stacks() {
	deploy_project
	deploy_blog
	swarm backup run --quiet || fail "the backup of the upgraded swarm is incomplete: $(list_backups)"
	swarm --context ci backup run --quiet --stack blog || fail "the deployer cannot save its stack"
}

check_crash_of_old_container() {
	pid=$(on 2 'docker inspect --format "{{.State.Pid}}" $(docker ps --quiet --filter name=notes_app)')
	on 2 "kill -KILL $pid"
	expect "the container of the project crashes" on 2 "[ ! -e /proc/$pid ]"
	expect "the container of the old release returns with its files" has_notes 8081/container
}

check_changed_stacks() {
	on 2 'sed -i s/first/second/ /srv/notes/compose.yaml'
	deploy_project
	for service in notes_app notes_cache; do
		expect "$service has a new container" swarm service exec $service /busybox sh -c '[ $EDITION = second ]'
	done
	expect "the changed project keeps its volumes and its bind" has_notes $project_volumes

	sed -i s/web:1/web:2/ "$work/blog.yml"
	deploy_blog
	expect "the changed stack of the deployer keeps its volume" swarm --context ci service exec blog_app /busybox ls /posts/first
}

check_changed_services() {
	swarm service promote web >/dev/null
	expect "the canary is promoted" update_state_is completed

	read_writer_log | sort >"$work/committed_rows"
	swarm service rm writer
	swarm service update --quiet --force --constraint-rm node.hostname==h4 db
	check_rows "$work/committed_rows"
}

# usage: check_rows FILE. A query fails while the database starts, and while a backup pauses it.
check_rows() {
	expect "the database responds" query 'select id from entries'
	same "all $(wc -l <"$1") committed rows exist" "$(echo "$output" | sort | comm -13 - "$1")" ''
}

check_volume_restore() {
	swarm backup verify --quiet || fail "the snapshots of the two releases are not intact"

	on 2 'echo overwritten >/var/lib/docker/volumes/notes_data/_data/note'
	swarm volume restore --at "$saved_at" notes_data
	expect "a volume returns to its snapshot of the old release" has_notes $project_volumes
}

# The worker survives with the database.
check_file_restore() {
	lost_nodes=$(swarm node ls --quiet --filter role=manager | xargs)
	for number in 3 2 1; do on "$number" 'swarm leave --force'; done
	on 1 'swarm restore --passphrase-file /passphrase --advertise-addr 192.0.2.1 /backup'
	on 1 "swarm node rm --force $lost_nodes"

	same "the file of the old release has all services" "$(list_services 1)" "$services"
	expect "the restored route serves the old version under its certificate" serves 1
	expect "the restored writer commits" exceeds 0 count_commits
	check_rows "$work/committed_rows"
	swarm user resume ci board
	same "the restored deployer keeps its credential" "$(as_user ci service ls --format '{{.Name}}')" blog_app
}

# No host survives. h4 becomes the manager, and h1 the worker that the stack of a deployer needs.
check_disaster_restore() {
	for number in 1 4; do wipe_host "$number"; done
	on 4 'swarm restore file:///mnt/shared/old-backups --key-file /mnt/shared/backup.key --advertise-addr 192.0.2.4 --hosts-gone'
	on 4 'swarm node rm --force $(swarm node ls --quiet --filter role=worker)'
	on 1 "swarm join --token $(on 4 'swarm join-token --quiet worker') 192.0.2.4:2377"

	same "the target of the old release has all services" "$(list_services 4)" "$services"
	check_rows "$work/saved_rows"
	expect "the project has its volumes and its bind on another host" has_notes 8081/named 8081/bind 8081/anonymous
	expect "the stack of the deployer has its volume" on 4 'swarm service exec blog_app /busybox ls /posts/first'
	expect "the route serves under its certificate" fetch_route 4
}

wipe_host() {
	on "$1" 'swarm leave --force && rm -rf /srv/notes'
	expect "h$1 has no data and no image" on "$1" 'docker system prune --all --volumes --force
		[ ! "$(docker ps --all --quiet; docker volume ls --quiet; docker images --quiet)" ]'
}

programs=$old_programs
boot_hosts docker docker docker docker
create_swarm
start_services
create_users
deploy_first_project
save_backups
check_application

check_upgrade_plan
under_traffic upgrade_hosts
under_traffic mix_releases
under_traffic deploy_unchanged_stacks
check_crash_of_old_container
check_changed_stacks
check_changed_services

check_volume_restore
check_file_restore
check_disaster_restore
