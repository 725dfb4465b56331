# Puts Podman in the place of the stopped dockerd of a manager. usage: podman.sh DIRECTORY_OF_PODMAN
set -eux
refusal='the engine is Podman [0-9.]*, which cannot run tasks'

for directory in /var/lib /dev/shm; do mount -t tmpfs podman $directory; done
PATH=$1:$PATH podman --storage-driver vfs system service --time 0 unix:///run/docker.sock >/run/podman.log 2>&1 &

# A member gets no more tasks.
until swarm doctor | grep "ERROR: .*$refusal"; do sleep 0.5; done
until swarm node ls --format '{{.Status}}' | grep Down; do sleep 0.5; done

token=$(swarm join-token --quiet worker)
swarm leave --force 2>&1 | grep 'left the swarm'
swarm init 2>&1 | grep "$refusal"
swarm join --token "$token" 192.0.2.1 2>&1 | grep "$refusal"
[ "$(docker info --format '{{.Swarm.LocalNodeState}}')" = inactive ]
