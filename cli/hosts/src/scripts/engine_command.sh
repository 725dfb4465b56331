# Prints the pid of dockerd, and then one line for each word of its command. Prints nothing if it is stopped.
pid=$(cat /var/run/docker.pid 2>/dev/null || pidof -s dockerd || true)
if grep -qsx dockerd "/proc/$pid/comm"; then
	echo "$pid"
	tr '\0' '\n' <"/proc/$pid/cmdline"
fi
