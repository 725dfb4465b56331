# The functions of freezes.rs. They run on a manager, and STATE_DIR is the state directory of its agent.

wait_until() { until "$@"; do sleep 0.1; done; }
task_runs() { swarm service exec db true 2>/dev/null; }
read_hangs() { grep -q BREAKING "/proc/$(cat lease.pid)/fdinfo/"*; }
check_has_failed() { docker ps --filter health=unhealthy | grep -q db.1; }
check_has_passed() { docker ps --filter health=healthy | grep -q db.1; }
find_copy() { pgrep --full '^swarm-agent frozen-copy'; }
signal_copy() { kill "-$1" "$(find_copy)"; }
copy_awaits_lock() { readlink "/proc/$(find_copy)/fd/"* | grep -q freezes.lock; }
set_label() { swarm service update --detach --label-add "swarm.backup.$1" db; }
path_of() { docker volume inspect --format '{{.Mountpoint}}' "$1"; }

# One failed health check would end the task.
create_service() {
	swarm service create --quiet --name db --no-resolve-image --stop-signal KILL --health-cmd true --health-interval 1s --health-retries 1 \
		--label swarm.backup.max-freeze=10m --mount src=rows,dst=/data "$1" sleep infinity
	swarm backup enable "file://$PWD/target" --key-file prod.key
}

# Starts a backup whose last pass hangs. The lock delays that pass until a new file has a lease, which blocks each open.
start_hanging_backup() {
	exec 9>>"$STATE_DIR/freezes.lock"
	flock 9
	swarm backup run --detach rows
	wait_until copy_awaits_lock
	python3 -c '
import fcntl, signal, sys
signal.signal(signal.SIGIO, signal.SIG_IGN)
file = open(sys.argv[1], "w")
fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
fcntl.flock(9, fcntl.LOCK_UN)
signal.pause()' "$(path_of rows)/leased" >/dev/null 2>&1 &
	echo $! >lease.pid
	exec 9>&-
	wait_until read_hangs
	rm "$(path_of rows)/leased"
}

expect_healthy_task() {
	wait_until check_has_passed
	kill "$(cat lease.pid)"
	swarm backup run rows
	# A slow restart of the agent replaces the task, but does not fail it.
	swarm service update --quiet db
	test "$(swarm service ps db | grep -c Failed)" = 0
}

expect_failed_dump() {
	set_label "dump=/data:$1"
	swarm backup run rows 2>&1 | grep "$2"
}

check_dumps() {
	swarm service exec db sh -c 'seq 300000 >/data/table; chown 7:8 /data; chmod 710 /data'
	expect_failed_dump true 'printed nothing'
	expect_failed_dump 'cat /data/table; echo no disk >&2; exit 3' 'exited with 3: no disk'
	expect_failed_dump 'tar cf /whole.tar -C /data table; head -c 1500000 /whole.tar' truncated
	set_label 'dump=/data:tar c -C /data table'
	swarm backup run rows
	swarm service exec db rm /data/table
	swarm volume restore rows
	seq 300000 | cmp - "$(path_of rows)/table"
	test "$(stat -c '%u %g %a' "$(path_of rows)")" = '7 8 710'
	swarm service update --quiet --label-add 'swarm.backup.dump=/data:cat /data/table' db
	swarm backup run rows
	swarm volume restore rows 2>&1 | grep 'the backup is a dump'
	swarm volume restore --as beside rows
	seq 300000 | cmp - "$(path_of beside)/dump"
}
