# Runs the dump command $1 in a task's container, and then prints the marker $2 and its exit code.
# end_command.sh follows when the agent closes the input.
# $3 is the command for a shell without pipefail, as pipelines.rs has written it. It may be empty.

run_strictly() {
	if sh -c 'set -o pipefail' 2>/dev/null; then
		sh -e -o pipefail -c "$1"
	elif [ -n "$2" ]; then
		sh -e -c "$2"
	elif command -v bash >/dev/null; then
		bash -e -o pipefail -c "$1"
	else
		echo 'no shell of the image has pipefail, so a failure could go unnoticed; use only plain pipelines, or install bash' >&2
		return 2
	fi
}

(
	# A pipeline may exit with 0 although a part was killed, so such a command gets no marker.
	trap exit USR1
	run_strictly "$1" "$3" </dev/null
	printf %s%03d "$2" $?
) &
job=$!

read -r line
