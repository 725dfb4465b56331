# Removes everything that a testbed left on the machine. Argument: the testbed's directory.
#
# The script is idempotent. It needs no file of the testbed, because a kill may have interrupted its creation or an earlier sweep.
# It finds processes by their SWARM_BED variable. Containers lack the variable, but die with their host's init process.
set -u
bed_dir=$1
case $bed_dir in
*/swarm-bed/[1-9] | */swarm-bed/[1-9][0-9] | */swarm-bed/[1-9][0-9][0-9]) ;;
*)
	echo "$bed_dir is not the directory of a testbed" >&2
	exit 1
	;;
esac
[ -d "$bed_dir" ] || exit 0
# testbed.rs derives the same name.
name=swb${bed_dir##*/}

# Without its marker a persistent testbed is a leftover, so `testbed clean` completes an interrupted `testbed down`.
rm -f "$bed_dir/kept"

bed_processes() {
	grep -lzxF "SWARM_BED=$bed_dir" /proc/[0-9]*/environ 2>/dev/null |
		sed -n 's|^/proc/\([0-9]*\)/environ$|\1|p'
}

# Kills the init processes first. The rest of each host dies with them, and their parents outside can reap them. The check of the
# variable guards against a reused PID.
for file in "$bed_dir"/h*/init.pid; do
	[ -f "$file" ] || continue
	pid=$(cat "$file")
	if grep -qzxF "SWARM_BED=$bed_dir" "/proc/$pid/environ" 2>/dev/null; then
		kill -9 "$pid"
	fi
done

# Kills the remaining processes in rounds, because they may still fork. The first rounds only wait for exiting processes.
round=0
while [ "$round" -lt 200 ]; do
	pids=$(bed_processes)
	[ -n "$pids" ] || break
	if [ "$round" -ge 20 ]; then
		# Word splitting is wanted: one argument for each process.
		# shellcheck disable=SC2086
		kill -9 $pids 2>/dev/null
	fi
	sleep 0.05
	round=$((round + 1))
done

ip netns list | sed 's/ .*//' | while read -r netns; do
	case $netns in
	"$name"-*) ip netns del "$netns" ;;
	esac
done

# A cgroup is busy until its last process is gone from it, which may be a moment after the kill.
round=0
while [ "$round" -lt 100 ]; do
	left=$(find /sys/fs/cgroup -depth -type d \( -name "swarm-bed-$name" -o -path "*/swarm-bed-$name/*" \) 2>/dev/null)
	[ -n "$left" ] || break
	echo "$left" | while read -r group; do
		# With cgroup v1, SIGKILL ends a paused container only after a thaw.
		[ ! -e "$group/freezer.state" ] || echo THAWED >"$group/freezer.state"
		rmdir "$group"
	done 2>/dev/null
	round=$((round + 1))
	[ "$round" -eq 1 ] || sleep 0.05
done

# The files of the guard go last, so that `testbed clean` waits for this sweep and starts no second one.
find "$bed_dir" -xdev -mindepth 1 ! -path "$bed_dir/lock" ! -path "$bed_dir/ending" -delete
rm -rf --one-file-system "$bed_dir"
