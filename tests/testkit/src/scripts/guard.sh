# Removes a testbed when its test exits for any reason. Argument: the testbed's directory.
#
# Standard input is a pipe from the test, which closes when the test finishes, panics or is killed. The lock shows `testbed clean`
# that the testbed is in use.
bed_dir=$1
trap '' HUP INT TERM
exec 9>"$bed_dir/lock"
flock -n 9 || exit 1
echo guarding
exec >/dev/null
cat >/dev/null
# This file makes `testbed clean` wait for the removal.
: >"$bed_dir/ending"
exec sh "$bed_dir/sweep.sh" "$bed_dir"
