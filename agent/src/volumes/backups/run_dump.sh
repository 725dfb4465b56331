# Runs the dump command $1 in a task's container, and then prints the marker $2 and its exit code. Ends it when the agent closes the input.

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
dump_runs() {
	case " $(cat "/proc/$$/task/"*/children) " in
	*" $dump "*) return 0 ;;
	*) return 1 ;;
	esac
}

(
	# A pipeline may exit with 0 although a part was killed, so such a command gets no marker.
	trap exit USR1
	sh -c "$1" </dev/null
	printf %s%03d "$2" $?
) &
dump=$!

read -r line
exec >/dev/null 2>&1

for round in 1 2 3 4 5; do
	dump_runs || break
	kill -USR1 "$dump"
	kill_leaves "$dump"
	dump_runs && sleep 1
done

# The command keeps starting processes, or has left some behind. This shell leads their process group.
kill -9 -$$
