# Runs the dump command $1 in a task's container, and then prints the marker $2 and its exit code.
# end_command.sh follows when the agent closes the input.

(
	# A pipeline may exit with 0 although a part was killed, so such a command gets no marker.
	trap exit USR1
	sh -c "$1" </dev/null
	printf %s%03d "$2" $?
) &
job=$!

read -r line
