#!/bin/sh
# GNU tar 1.34: `--numeric-owner` is documented as "always use numbers for user/group names", but `--acls` still stores names, and no ids.
# So a host with other ids restores the owners by number and gives the rights of the ACL to another id. Needs `setfacl`.
#
# Observed: the ACL entry for uid 0 is stored as "user:root:r--".
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
touch file
setfacl -m user:0:r file
tar -c --acls --numeric-owner file | grep -ax 'user:root:r--'
