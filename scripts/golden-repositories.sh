#!/bin/sh
# Records the target of a release's backups in tests/golden/repositories/VERSION, after two runs of a manager and a worker.
# usage: golden-repositories.sh VERSION
#
# scripts/golden.sh calls it. It needs python3. SWARM_BIN_DIR selects another build directory.
set -eu
cd "$(dirname "$0")/.."
destination=tests/golden/repositories/${1:?usage: golden-repositories.sh VERSION}
if [ -e "$destination" ]; then
	echo "golden-repositories: $destination exists, and must never be regenerated" >&2
	exit 1
fi
[ "${SWARM_ISOLATED:-}" = yes ] || exec sh scripts/isolated.sh sh scripts/golden-repositories.sh "$@"

bin=$(realpath "${SWARM_BIN_DIR:-${CARGO_TARGET_DIR:-target}/debug}")
export SWARM_BIN_DIR="$bin"
scratch=$(mktemp -d)
hosts=
# `testbed run` then finds only these hosts.
export SWARM_BED_LABEL=golden-repositories
trap '[ ! "$hosts" ] || sh tests/testkit/src/scripts/sweep.sh "$hosts"; rm -rf "$scratch"' EXIT
trap 'exit 130' HUP INT TERM
"$bin/testbed" up 2 >"$scratch/hosts"
hosts=$(sed -n '1s/.* data in //p' "$scratch/hosts")
out=$scratch/out
mkdir -p "$out/contents"

address() { awk -v host="$1" '$1 == host { print $2 }' "$scratch/hosts"; }
on_manager() { "$bin/testbed" run h1 "$@"; }
on_worker() { "$bin/testbed" run h2 "$@"; }
create() { on_manager swarm service create --quiet --no-resolve-image --stop-grace-period 1s "$@" >/dev/null; }
volume_path() { on_worker docker volume inspect --format '{{.Mountpoint}}' "$1"; }
list_tree() { python3 tests/testkit/src/scripts/list_tree.py "$1"; }
# usage: set_xattr FILE NAME HEXADECIMAL_VALUE
set_xattr() { python3 -c 'import os, sys; os.setxattr(sys.argv[1], sys.argv[2], bytes.fromhex(sys.argv[3]))' "$@"; }

# usage: list_contents RUN. Names the contents after the repositories, without their ids.
list_contents() {
	list_tree "$(volume_path files)" >"$out/contents/files.$1"
	list_tree "$(volume_path remapped)" >"$out/contents/remapped.$1"
	list_tree "$site" >"$out/contents/mnt_site.$1"
	list_tree "$site.conf" >"$out/contents/mnt_site_conf.$1"
	cp "$(volume_path rows)/table" "$out/contents/rows.$1"
	on_worker docker exec "$(on_worker docker ps --quiet --filter name=archiver)" tar -c -C /archived . >"$out/contents/archived.$1"
}

on_manager swarm init --advertise-addr "$(address h1)" --availability drain >/dev/null
on_worker swarm join --token "$(on_manager swarm join-token --quiet worker)" --advertise-addr "$(address h2)" "$(address h1):2377"

# The backups get only the images of the manager. It keeps one of a few bytes.
# shellcheck disable=SC2046
on_manager docker image rm --force $(on_manager docker image ls --quiet) >/dev/null
echo 'golden page' >"$scratch/page"
tar -c -C "$scratch" page | on_manager docker import --change 'CMD ["/page"]' - golden/page:1 >/dev/null
create --detach --name page --replicas 0 --restart-condition none golden/page:1

# The hosts share the files of the machine, so the worker gets its own /mnt.
site=$hosts/h2/mnt/site
mkdir -p "$site"
on_worker mount --bind "$hosts/h2/mnt" /mnt
echo welcome >"$site/index.html"
echo 'listen 80' >"$site.conf"
chown 33:33 "$site/index.html" "$site.conf"
chmod 640 "$site.conf"

echo 'golden password' | on_manager swarm secret create password - >/dev/null
create --name store --sticky-volumes --secret password \
	--mount source=files,target=/files,volume-label=kind=golden --mount source=remapped,target=/remapped swarm-test/sleep:latest
create --name site --label swarm.backup.include=/site,/site.conf \
	--mount type=bind,source=/mnt/site,target=/site --mount type=bind,source=/mnt/site.conf,target=/site.conf swarm-test/sleep:latest
create --name dumper --sticky-volumes --label 'swarm.backup.dump=/rows:cat /rows/table' --mount source=rows,target=/rows swarm-test/sleep:latest
create --name archiver --sticky-volumes --label 'swarm.backup.dump=/archived:tar -c -C /archived .' \
	--mount source=archived,target=/archived swarm-test/sleep:latest

(
	cd "$(volume_path files)"
	mkdir -p private/empty shared
	seq 40000 >numbers
	echo program >private/program
	ln private/program hard-link
	ln -s private/program relative-link
	ln -s /nowhere dangling-link
	mkfifo pipe
	: >empty
	echo accent >'café 日本'
	echo latin >"$(printf 'caf\351')"
	echo removed >only-in-first-run
	truncate -s 9M sparse
	echo middle >>sparse
	truncate -s 20M sparse

	chown -h 999:70 . private private/program dangling-link
	chmod 750 .
	chmod 700 private
	chmod 4750 private/program
	chmod 1777 shared
	set_xattr numbers user.note 000aff
	# The user 1000 may read and write.
	set_xattr empty system.posix_acl_access 0200000001000600ffffffff02000600e803000004000400ffffffff10000600ffffffff20000000ffffffff
	touch -d @-1.25 empty
	touch -h -d @1000.5 dangling-link
)

# These are the host's ids for the users 0 and 999:70 of a container, under a userns-remap that begins at 100000.
remapped=$(volume_path remapped)
echo row >"$remapped/file"
chown 100000:100000 "$remapped"
chown 100999:100070 "$remapped/file"

echo 'first row' >"$(volume_path rows)/table"
echo 'first row' >"$(volume_path archived)/table"

list_contents 1
# The images of the worker may make the backup incomplete. The state is saved last.
on_manager swarm backup enable "file://$scratch/target" --key-file "$out/key" --schedule '0 0 29 2 *' | grep '^state: saved'

rm "$(volume_path files)/only-in-first-run"
seq 40001 40100 >>"$(volume_path files)/numbers"
echo 'second row' | tee -a "$(volume_path rows)/table" >>"$(volume_path archived)/table"
echo 'only in the second run' | on_manager swarm config create banner - >/dev/null
list_contents 2
on_manager swarm backup run --quiet state images files remapped rows archived /mnt/site /mnt/site.conf

on_manager swarm backup verify --quiet
on_manager swarm version >"$out/version"
date +%s >"$out/recorded-at"
tar -czf "$out/target.tar.gz" -C "$scratch/target" .
chmod -R a+rX "$out"
mkdir -p "$(dirname "$destination")"
mv "$out" "$destination"
chown -R --reference=tests "$(dirname "$destination")"
