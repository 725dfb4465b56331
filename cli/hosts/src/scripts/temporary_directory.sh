# Prints the path of a new directory in which programs can run, and removes it when standard input closes.
# The subshell survives a client that kills this shell.
(
	trap '' HUP PIPE TERM
	for parent in /var/tmp /tmp /usr/lib; do
		directory=$(mktemp -d $parent/swarm-package.XXXXXX) || continue
		# The test fails on a file system with noexec.
		if install -m 700 /dev/null "$directory/test" && "$directory/test" 2>/dev/null; then
			echo "$directory" && read -r _ || true
			# A running installation holds the lock.
			exec flock "$directory" rm -rf "$directory"
		fi
		rm -rf "$directory"
	done
	echo "found no writable directory in which programs can run" >&2
	exit 1
)
exit
