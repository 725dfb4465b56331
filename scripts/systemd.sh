#!/bin/sh
# Boots Debian with a real systemd in a container, installs the units of packaging/ and checks that only leaving the swarm stops the
# manager. Needs root, debootstrap, systemd-container, and the binaries of `make build`. Takes some minutes.
set -eu
cd "$(dirname "$0")/.."

root=$(mktemp -d)
group=swarm-systemd-$$
# The container gets a control group of version 2, whatever this machine has mounted.
with_cgroup2='umount -R /sys/fs/cgroup && mount -t cgroup2 cgroup2 /sys/fs/cgroup'
clean_up() {
	if [ "${nspawn:-}" ]; then
		kill "$nspawn" && wait "$nspawn" || true
		unshare --mount sh -c "$with_cgroup2 && find /sys/fs/cgroup/$group -depth -type d -delete"
	fi
	rm -rf --one-file-system "$root"
}
trap clean_up EXIT
trap 'exit 1' HUP INT TERM

chmod 755 "$root"
debootstrap --variant=minbase --include=systemd-sysv,dbus,iproute2,procps,docker.io,nftables bookworm "$root" >/dev/null
cp target/debug/swarm target/debug/swarm-agent target/debug/swarm-manager "$root/usr/bin/"
cp packaging/systemd/*.service packaging/systemd/*.socket packaging/systemd/*.timer "$root/usr/lib/systemd/system/"
install -D packaging/agent.toml "$root/etc/swarm/agent.toml"
systemctl --quiet --root "$root" enable swarm-agent

SYSTEMD_NSPAWN_API_VFS_WRITABLE=1 unshare --mount sh -c "$with_cgroup2 && mkdir /sys/fs/cgroup/$group &&
	echo 0 >/sys/fs/cgroup/$group/cgroup.procs && exec systemd-nspawn --boot --directory '$root' --private-network --capability=all \
	--system-call-filter='bpf @keyring' --register=no --keep-unit" </dev/null >"$root/console.log" 2>&1 &
nspawn=$!

inside() { nsenter --all --target "$(pgrep --parent "$nspawn" --exact systemd)" "$@"; }
manager_pid() { inside systemctl show --value --property MainPID swarm-manager; }
manager_is() { [ "$(manager_pid)" = "$1" ]; }
is_ready() { [ "$(inside swarm node ls --format '{{.Status}} {{.ManagerStatus}}')" = 'Ready Leader' ]; }
# usage: expect WHAT COMMAND...
expect() {
	what=$1
	shift
	deadline=$(($(date +%s) + 120))
	until "$@" >/dev/null 2>&1; do
		if [ "$(date +%s)" -ge "$deadline" ]; then
			echo "FAILED: $what" >&2
			tail -n 10 "$root/console.log" >&2
			inside journalctl --no-pager --lines 40 --unit 'swarm-*' --unit docker >&2
			exit 1
		fi
		sleep 0.2
	done
	echo "ok: $what"
}

expect "the agent and dockerd respond" inside docker --host unix:///run/swarm/swarm.sock version
inside swarm init --advertise-addr 127.0.0.1 >/dev/null
first=$(manager_pid)
# A bind mount of the socket file behaves like that of a task.
inside sh -c 'touch /run/mounted.sock && mount --bind /run/swarm/swarm.sock /run/mounted.sock'
expect "the manager is a unit" [ "$first" -ne 0 ]
for action in restart 'kill --signal KILL'; do
	# shellcheck disable=SC2086 # The action has flags.
	inside systemctl $action swarm-agent
	expect "the node is ready after: systemctl $action swarm-agent" is_ready
	expect "the manager is the same process" manager_is "$first"
	expect "a mount of the socket still works" inside swarm --host unix:///run/mounted.sock node ls
done
for action in restart 'kill --signal KILL'; do
	# shellcheck disable=SC2086
	inside systemctl $action swarm-manager
	expect "the node is ready after: systemctl $action swarm-manager" is_ready
done
age-keygen 2>/dev/null | age-keygen -y >"$root/etc/swarm/backup-recipients"
expect "the backup timer starts" inside systemctl enable --now swarm-backup.timer
inside systemctl start --no-block swarm-backup.service
expect "the backup unit saves a file" inside sh -c 'ls /var/backups/swarm/swarm-*.backup'
cp "$(command -v busybox)" "$root/sleep"
inside sh -ec 'export DOCKER_HOST=unix:///run/swarm/swarm.sock
	tar -cC / sleep | docker import - sleep
	docker network create --driver overlay --attachable shared
	docker run --detach --name attached --network shared sleep /sleep 9999' >/dev/null
inside systemctl stop swarm-agent.socket
mv "$root/usr/bin/swarm-agent" "$root/"
inside timeout 14 sh -ec 'docker volume ls; docker rm --force attached' >/dev/null
echo "ok: dockerd does not wait for a removed agent"
mv "$root/swarm-agent" "$root/usr/bin/"
inside systemctl start swarm-agent
expect "the next agent releases the address" inside swarm network rm shared
expect "the standby exits" inside sh -c '! pgrep --full "driver-standb[y]"'
inside swarm leave --force >/dev/null
expect "leaving stops the manager" manager_is 0
inside systemctl stop swarm-agent.socket
expect "a stopped agent does not delay dockerd" inside timeout 10 docker volume ls
