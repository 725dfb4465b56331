#!/bin/sh
# Starts or stops Swarm on behalf of a package. usage: lifecycle.sh start|stop
set -eu
units=/etc/systemd/system

# Writes standard input to a unit, unless the operator has written or masked that unit.
ensure_unit() {
	[ ! -e "$units/$1" ] || return 0
	cat >"$units/$1.new"
	mv "$units/$1.new" "$units/$1"
}

# Release 0.2 shipped a timer for backups. A host that has enabled it gets units of its own, so the upgrade ends no backup.
preserve_backup_timer() {
	link=$units/timers.target.wants/swarm-backup.timer
	[ -L "$link" ] || return 0

	ensure_unit swarm-backup.service <<'END'
[Unit]
Description=Saves the state of the swarm to /var/backups/swarm; `swarm backup enable` replaces this unit
ConditionPathExists=/usr/bin/swarm
After=swarm-agent.service
StartLimitIntervalSec=6h
StartLimitBurst=10

[Service]
Type=oneshot
UMask=0077
ExecStartPre=/bin/mkdir -p /var/backups/swarm
ExecStart=/usr/bin/swarm --host unix:///run/swarm/swarm.sock backup --recipients-file /etc/swarm/backup-recipients /var/backups/swarm
# Keeps the newest 14 files of the swarm that was just saved.
ExecStart=/bin/sh -ec 'cd /var/backups/swarm; new=$$(ls -t swarm-*Z.backup | head -n 1); ls -t "$${new%%-*}"-*Z.backup | tail -n +15 | xargs -r rm'
Restart=on-failure
RestartSec=5min
CPUWeight=10
END
	ensure_unit swarm-backup.timer <<'END'
[Timer]
OnCalendar=daily
Persistent=true

[Install]
WantedBy=timers.target
END
	ln -sf "$units/swarm-backup.timer" "$link"

	echo "swarm: the package no longer has swarm-backup.timer, so yours continues from $units. It saves no volumes. Replace it with" \
		"\`swarm backup enable file:///DIRECTORY --key-file FILE\`, and run \`systemctl disable --now swarm-backup.timer\`." >&2
}

[ "$1" != start ] || preserve_backup_timer

# An image that is being built has no running systemd.
[ -d /run/systemd/system ] || exit 0

case $1 in
start)
	systemd-sysusers swarm.conf
	systemd-tmpfiles --create swarm.conf
	systemctl daemon-reload
	# On Debian, the operator can forbid packages to start services.
	[ ! -x /usr/sbin/policy-rc.d ] || /usr/sbin/policy-rc.d swarm-agent restart || [ $? -ne 101 ] || exit 0
	# systemd ends a timer whose unit was missing at a reload, as in the middle of an upgrade by dpkg.
	if systemctl --quiet is-enabled swarm-backup.timer 2>/dev/null; then
		systemctl start swarm-backup.timer
	fi
	# The socket unit, the containers and the manager keep running. The new agent replaces the manager.
	if systemctl --quiet is-enabled swarm-agent.service || systemctl --quiet is-active swarm-agent.service; then
		systemctl restart swarm-agent.service
	fi
	;;
stop)
	[ ! -f "$units/swarm-backup.timer" ] || systemctl stop swarm-backup.timer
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
