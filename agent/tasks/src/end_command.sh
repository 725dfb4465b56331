# Follows a script that runs a command in a container. Ends its subshell $job, because the engine cannot kill a command.

# Kills the descendants of a process that have no children. Their parents reap them. An orphan would pass to process 1 of the container,
# and PostgreSQL takes an unknown child that was killed for a crash.
kill_leaves() {
	set -- "$1" $(cat "/proc/$1/task/"*/children)
	if [ $# = 1 ]; then
		kill -9 "$1"
		return
	fi

	shift
	for child; do kill_leaves "$child"; done
}

# The ID of a process that has ended may belong to another one.
job_runs() {
	case " $(cat "/proc/$$/task/"*/children) " in
	*" $job "*) return 0 ;;
	*) return 1 ;;
	esac
}

exec >/dev/null 2>&1

for round in 1 2 3 4 5; do
	job_runs || break
	kill -USR1 "$job"
	kill_leaves "$job"
	job_runs && sleep 1
done

# The command keeps starting processes, or has left some behind. This shell leads their process group.
kill -9 -$$
