# Takes the files of a service from h1 to h2 and back. The two engines remap to different ranges.
set -eux
cd

in_task() {
	until task=$(swarm service ps --no-trunc --filter desired-state=running --format '{{.Name}}.{{.ID}} {{.CurrentState}}' db | grep ' Running'); do
		sleep 0.2
	done
	docker exec "${task%% *}" sh -ec "$1"
}

list='stat -c %u:%g /data /data/file /dumped /dumped/file /run/secrets/password | xargs'
expected='0:0 1000:70 1000:0 1000:70 1000:0'

swarm node update --availability pause h2
echo hidden | swarm secret create password -
swarm service create --detach --no-resolve-image --name db --label swarm.volume.sticky=true \
	--label 'swarm.backup.dump=/dumped:tar -c -C /dumped file' --mount source=files,target=/data --mount source=dumped,target=/dumped \
	--secret source=password,uid=1000,mode=0400 swarm-test/sleep
in_task 'touch /data/file /dumped/file; chown 1000:70 /data/file /dumped/file; chown 1000 /dumped'
swarm node update --availability active h2

swarm volume move files h2
[ "$(in_task "$list")" = "$expected" ]

# The archive lacks an entry for the root, which still belongs to the container.
swarm volume export --node h2 files >files.tar
tar --numeric-owner -tvf files.tar ./file | grep ' 1000/70 '
tar --delete --no-recursion -f files.tar ./
swarm volume import --node h1 imported <files.tar

swarm backup enable "file://$PWD/target" --key-file target.key --schedule '0 0 29 2 *'
swarm volume restore files --as restored --node h1
swarm volume restore dumped --as undumped --node h1

copies=$(docker run --rm --network none -v imported:/a -v restored:/b -v undumped:/c swarm-test/busybox stat -c %u:%g /a /a/file /b /b/file /c /c/file)
[ "$(echo "$copies" | xargs)" = '0:0 1000:70 0:0 1000:70 1000:0 1000:70' ]
