#!/bin/sh
# Starts or stops Swarm on behalf of a package. usage: lifecycle.sh start|stop
set -eu

# An image that is being built has no running systemd.
[ -d /run/systemd/system ] || exit 0

case $1 in
start)
	systemd-sysusers swarm.conf
	systemd-tmpfiles --create swarm.conf
	systemctl daemon-reload
	# On Debian, the operator can forbid packages to start services.
	[ ! -x /usr/sbin/policy-rc.d ] || /usr/sbin/policy-rc.d swarm-agent restart || [ $? -ne 101 ] || exit 0
	# The socket unit, the containers and the manager keep running. The new agent replaces the manager.
	if systemctl --quiet is-enabled swarm-agent.service || systemctl --quiet is-active swarm-agent.service; then
		systemctl restart swarm-agent.service
	fi
	;;
stop)
	# The agent stops first, because it would restart the manager.
	systemctl stop swarm-agent.socket swarm-agent.service
	systemctl stop swarm-manager.service
	# The operator may have deleted the configuration file.
	set --
	[ ! -e /etc/swarm/agent.toml ] || set -- --config /etc/swarm/agent.toml
	# A broken dockerd must not make the package unremovable.
	swarm-agent "$@" --clean-up || echo "swarm: some containers or networks remain; remove them with docker" >&2
	# A failed clean-up can leave helper processes, which keep the disk of the state busy.
	timeout 10 sh -c 'while grep -Eqs "/swarm-agent[.](service|socket)$" /proc/[0-9]*/cgroup; do sleep 0.1; done' ||
		echo "swarm: some processes of the agent still run; \`systemd-cgls\` lists them" >&2
	rm -rf /run/swarm
	if [ -e /var/lib/swarm/node.json ]; then
		echo "swarm: this host is still a member of its swarm, and /var/lib/swarm holds its keys. Install Swarm again to resume," \
			"or run \`swarm node demote\` and \`swarm node rm --force\` on a manager."
	fi
	;;
esac
