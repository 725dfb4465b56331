#!/bin/sh
# Installs, upgrades, removes and purges the packages of `make packages` under a real systemd, with the commands of the guides.
# usage: systemd.sh [DEBIAN_RELEASE]...
#
# Needs root, debootstrap and systemd-container. Takes some minutes per release.
set -eu
cd "$(dirname "$0")/../.."
. tests/system/systemd_lib.sh

pid_of() { inside systemctl show --value --property MainPID "$1"; }
manager_is() { [ "$(pid_of swarm-manager)" = "$1" ]; }
runs_installed_manager() { is_ready && inside sh -c "[ /proc/$(pid_of swarm-manager)/exe -ef /usr/bin/swarm-manager ]"; }
runs_installed_proxy() { inside sh -c '[ "/proc/$(pgrep --uid swarm-proxy)/exe" -ef /usr/bin/swarm-proxy ]'; }
containers() { inside docker ps --quiet --no-trunc | sort; }

start_swarm() {
	expect "the agent runs and is enabled" inside sh -c 'systemctl is-active swarm-agent && systemctl is-enabled swarm-agent'
	expect "the manual and the completions are installed" inside sh -c 'cd /usr/share && ls man/man1/swarm-service-create.1.gz \
		bash-completion/completions/swarm zsh/vendor-completions/_swarm fish/vendor_completions.d/swarm.fish /etc/swarm/agent.toml'
	inside sh -ec 'swarm init --advertise-addr 192.0.2.1
		swarm network create --driver overlay --attachable --opt encrypted shared
		echo text | swarm secret create password -
		swarm update --proxy=on
		swarm service create --detach --name web --no-resolve-image --network shared --secret password --publish 8080:80 \
			--route web.localhost --stop-grace-period 1s --init web
		docker --host unix:///run/swarm/swarm.sock run --detach --name attached --network shared --init web' >/dev/null
	expect "a published port responds" is_published 8080
}

check_units() {
	first=$(pid_of swarm-manager)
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
	inside umount /run/mounted.sock
	inside systemctl kill --signal KILL swarm-manager
	expect "the node is ready after a kill of the manager" is_ready
	run_documented upgrade.md 'systemctl restart'
	expect "the node is ready after a restart of the manager" is_ready
	inside docker --host unix:///run/swarm/swarm.sock run --detach --name short --network shared web >/dev/null
	inside systemctl stop swarm-agent.socket
	inside timeout 14 sh -ec 'docker volume ls; docker rm --force short' >/dev/null
	echo "ok: dockerd does not wait for a stopped agent"
	inside systemctl start swarm-agent
	expect "the standby exits" inside sh -c '! pgrep --full "driver-standb[y]"'
	expect "a published port responds" is_published 8080
}

# The dump command holds the backup open until the file /proceed exists.
check_volume_backup() {
	inside sh -ec 'mkdir /mnt/backups && mount -t tmpfs backups /mnt/backups
		swarm service create --name db --no-resolve-image --mount src=rows,dst=/www --mount type=bind,src=/busybox,dst=/bin/sh,ro --init \
			--label "swarm.backup.dump=/www:/busybox seq 999999; until [ -e /proceed ]; do /busybox sleep 1; done" web
		swarm backup enable file:///mnt/backups --key-file /root/backup.key --detach' >/dev/null
	expect "both processes of a backup run in scopes with a low weight" inside sh -c '[ "$(for pid in $(pidof swarm-backup); do
		systemctl show --value --property CPUWeight "$(ps -o unit:99= "$pid")"; done | xargs)" = "10 10" ]'
	inside docker --host unix:///run/swarm/swarm.sock exec db.1 /busybox touch /proceed
	inside sh -c 'swarm backup run rows && swarm backup verify && swarm backup disable && swarm service rm db' >/dev/null ||
		fail "the manager does not save to a directory that was mounted after its start"
	expect "the task of the backup is gone" inside sh -c '! docker ps --all | grep -F db.1'
}

# usage: check_upgrades COUNT COMMAND...
check_upgrades() {
	count=$1
	shift
	echo 'metrics-addr = "tcp://127.0.0.1:9324"' >>"$root/etc/swarm/agent.toml"
	before=$(containers)
	for round in $(seq "$count"); do
		agent=$(pid_of swarm-agent)
		"$@"
		is_published 8080 >/dev/null || fail "the published port is closed after upgrade $round"
		[ "$(pid_of swarm-agent)" != "$agent" ] || fail "upgrade $round has not restarted the agent"
		inside systemctl --quiet is-active swarm-agent.socket || fail "upgrade $round has stopped the socket unit"
		expect "upgrade $round replaces the manager" runs_installed_manager
		expect "upgrade $round replaces the proxy, which runs as its own user" runs_installed_proxy
	done
	[ "$(containers)" = "$before" ] || fail "the upgrades have replaced containers"
	expect "the configuration is kept, and the metrics read systemd's cgroups" inside sh -c \
		'/busybox wget -qO- http://127.0.0.1:9324/metrics | grep "^swarm_task_cpu_seconds_total.*web"'
}

# Prints what Swarm has on the host outside its state directory. The names of its kernel objects start with sw34ca50.
leftovers() {
	inside sh -c '{ ip -o link; ip netns; ip route; nft list ruleset; iptables-save; ip6tables-save; ls /run/docker/plugins; docker network ls; } |
			grep sw34ca50
		docker ps --all --quiet --filter is-task=true
		docker ps --all --quiet --filter label=com.docker.swarm.task.id
		grep /var/lib/swarm /proc/mounts
		pgrep --list-full "^swarm"
		ls -d /usr/bin/swarm* /run/swarm' 2>/dev/null || true
}
is_removed() { ! leftovers | grep .; }
is_purged() { ! inside find /etc /var/lib /usr -name '*swarm*' -not -path '/var/lib/docker/*' -not -path '/var/lib/systemd/*' \
	-not -name 'docker*' | grep .; }

check_removal() {
	expect "the removal leaves no process, container, socket, device, rule or namespace" is_removed
	expect "a standalone container keeps running" inside docker exec attached /busybox true
	expect "dockerd does not wait for the removed driver" inside timeout 10 docker volume ls
	inside docker rm --force attached >/dev/null
}

[ $# -gt 0 ] || set -- bullseye bookworm trixie
for release in "$@"; do
	boot "$release"
	run_documented install.md 'apt install'
	# debootstrap has left the package lists, which hold Debian's unrelated package of the same name.
	inside sh -c 'cd /var/lib/apt/lists && grep -qx "Package: swarm" ./*Packages' || fail "the package lists are missing"
	inside apt-get --simulate upgrade | grep 'Inst swarm' && fail "apt would replace the package"
	start_swarm
	check_units
	check_volume_backup
	check_upgrades 10 run_documented upgrade.md 'apt install'
	run_documented install.md 'apt remove'
	check_removal
	run_documented install.md 'apt install'
	expect "the next installation resumes the swarm" is_published 8080
	run_documented install.md 'apt purge'
	expect "the purge leaves nothing running" is_removed
	expect "the purge leaves no state" is_purged

	# The state has a disk of its own.
	inside sh -c 'mkdir /var/lib/swarm && mount -t tmpfs state /var/lib/swarm'
	run_documented install.md 'tar '
	start_swarm
	check_upgrades 1 run_documented install.md 'tar '
	run_documented install.md 'swarm-\*/install.sh --purge'
	inside sh -c '[ ! "$(ls -A /var/lib/swarm)" ] && umount /var/lib/swarm && rmdir /var/lib/swarm' || fail "the state remains"
	check_removal
	expect "install.sh leaves no state" is_purged

	# Debian's rpm does not know the installed packages.
	inside sh -c 'rpm --quiet --install --nodeps /root/*.rpm'
	start_swarm
	check_upgrades 1 inside sh -c 'rpm --quiet --upgrade --force --nodeps /root/*.rpm'
	inside swarm leave --force >/dev/null
	expect "leaving stops the manager" manager_is 0
	inside rpm --quiet --erase swarm
	check_removal
	shut_down
done
