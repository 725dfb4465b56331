# Runs the probe $1 in a task's container for each line of the input, and prints + if it passes and - if it fails.
# end_command.sh follows when the agent closes the input.

job=none
while read -r line; do
	wait
	(
		trap exit USR1
		if /bin/sh -c "$1" </dev/null >/dev/null 2>&1; then printf %s +; else printf %s -; fi
	) &
	job=$!
done
