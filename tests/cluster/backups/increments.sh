# The functions of increments.rs. They run on a manager.

path_of() { docker volume inspect --format '{{.Mountpoint}}' "$1"; }
read_megabytes() { awk '{ print int($3 * 512 / 1e6) }' "/sys/dev/block/$(mountpoint --fs-devno photos)/stat"; }

# The disk has 30 MB of photos, and 3 MB free.
check_idle_files() {
	mkfs.ext4 -q -b 4096 -m 0 -O ^has_journal photos.img 40M
	mkdir photos
	mount -o loop photos.img photos
	mkdir photos/all
	swarm service create --quiet --name photos --no-resolve-image --stop-signal KILL --label swarm.backup.include=/data \
		--mount "type=bind,src=$PWD/photos/all,dst=/data" "$1" sleep infinity
	head -c 30MB /dev/urandom | split --bytes 1MB - photos/all/
	fallocate --length $(($(df --block-size 1 --output=avail photos | tail -n 1) - 3000000)) photos/ballast
	swarm backup run "$PWD/photos/all"

	# Without its pages in memory, each read of a photo shows on the disk.
	sync --file-system photos
	for photo in photos/all/*; do dd if="$photo" iflag=nocache count=0 status=none; done
	head -c 2MB /dev/urandom | split --bytes 1MB - photos/all/
	before=$(read_megabytes)
	swarm backup run "$PWD/photos/all"
	test $(($(read_megabytes) - before)) -le 3

	swarm volume restore --as restored-photos "$PWD/photos/all"
	diff -r photos/all "$(path_of restored-photos)"
	swarm service rm photos
}

# usage: ledger COMMAND. Runs it in the task of $database.
ledger() { swarm service exec "$database" "ledger-$database" "$1"; }

# The first backup caches the closed files of the database. The others run while it writes.
check_database() {
	database=$1
	swarm service create --quiet --name "$database" --no-resolve-image --stop-signal KILL --label swarm.backup.max-freeze=60s \
		--mount "src=$database,dst=/data" swarm-example/ledgers:1
	ledger create
	swarm backup run "$database"

	docker exec --detach "$database.1" "ledger-$database" write
	committed=0
	for round in 1 2 3; do
		until [ "$(ledger count)" -gt $((committed + 200)) ]; do sleep 0.5; done
		committed=$(ledger count)
		swarm backup run "$database"

		swarm volume restore --as "$database$round" "$database"
		restored=$(docker run --rm --network none --volume "$database$round:/data" swarm-example/ledgers:1 "ledger-$database" verify)
		test "$restored" -ge "$committed"
	done
	swarm service rm "$database"
}
