# The functions of turns.rs. They run on a manager.

wait_until() { until "$@"; do sleep 0.2; done; }
path_of() { docker volume inspect --format '{{.Mountpoint}}' "$1"; }
repository_of() { echo "$PWD"/target/volumes/"$1"-*; }
run_restic() { restic --repo "$(repository_of shop_data)" --password-file prod.key --no-lock --no-cache "$@"; }
has_snapshot_after_mark() { find "$1/snapshots" -type f -newer mark | grep -q .; }
dump_sleeps() { docker top "$(docker ps --quiet --filter name=shop_db)" | grep -q 'sleep 600'; }
dump_has_ended() { ! dump_sleeps; }
agent_packs() { pgrep --parent "$(pgrep --delimiter , --exact swarm-agent)" --exact swarm-backup >/dev/null; }
agent_is_idle() { ! agent_packs; }
set_dump() { swarm service update --quiet --label-add "swarm.backup.dump=/data:$1" shop_db; }
enable_backups() { swarm backup enable "file://$PWD/target" --key-file prod.key --schedule "0 $(date -ud '12 hours' +%-H) * * *"; }

expect_failure() {
	expected=$1
	shift
	if "$@" >output 2>&1; then return 1; fi
	grep "$expected" output || { cat output; return 1; }
}

create_stacks() {
	for stack in shop blog; do
		swarm service create --quiet --name "${stack}_db" --label "com.docker.stack.namespace=$stack" --no-resolve-image --stop-signal KILL \
			--mount "src=${stack}_data,dst=/data" "$1" sleep infinity
	done
	enable_backups
}

check_holes() {
	data=$(path_of shop_data)
	truncate -s 4096G "$data/huge"
	echo end >>"$data/huge"
	seq 30000 >"$data/small"
	truncate -s 20000000 "$data/small"
	seq 30000 >>"$data/small"

	swarm backup run
	swarm volume restore --as copy shop_data

	copy=$(path_of copy)
	test "$(stat -c %s "$copy/huge") $(tail -c 4 "$copy/huge")" = '4398046511108 end'
	test "$(du -sk "$copy" | cut -f1)" -lt 1000
	cmp "$data/small" "$copy/small"
	run_restic check --read-data
	run_restic dump latest /data/small | cmp - "$data/small"
}

check_too_many_holes() {
	truncate -s 9T "$(path_of shop_data)/huge"
	touch mark

	expect_failure 'more than 8 TiB of holes' swarm backup run

	has_snapshot_after_mark "$(repository_of blog_data)"
	has_snapshot_after_mark target/state
	expect_failure 'more than 8 TiB of holes' swarm doctor
	rm "$(path_of shop_data)/huge"
}

check_silent_dumps() {
	set_dump 'sleep 600'
	touch mark

	swarm backup run --detach

	wait_until has_snapshot_after_mark "$(repository_of blog_data)"
	wait_until has_snapshot_after_mark target/state
	dump_sleeps
	swarm backup disable
	wait_until dump_has_ended

	# The node has started its upload when this command falls silent.
	set_dump 'echo rows'
	enable_backups
	set_dump 'seq 500000; while true; do sleep 600; done'
	swarm backup run --detach shop_data
	wait_until agent_packs
	swarm backup disable
	wait_until dump_has_ended
	wait_until agent_is_idle

	set_dump 'echo rows'
	enable_backups
	set_dump 'echo rows; sleep 2; echo no disk >&2; exit 3'
	expect_failure 'exited with 3: no disk' swarm backup run shop_data
	set_dump '(echo rows; exit 4) | gzip'
	expect_failure 'exited with 4' swarm backup run shop_data
	set_dump 'seq 500000; sleep 2; echo end'
	swarm backup run shop_data
	test "$(run_restic dump latest /dump | tail -n 1)" = end
}
