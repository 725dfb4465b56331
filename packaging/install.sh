#!/bin/sh
# Installs, upgrades or removes Swarm on a host with systemd. usage: install.sh [--remove | --purge]
#
# --remove keeps /var/lib/swarm and /etc/swarm/agent.toml. --purge deletes them.
set -eu
cd "$(dirname "$0")"
PATH=$PATH:/usr/sbin:/sbin
# The files of the installed release, outside /etc.
manifest=/usr/lib/swarm/manifest

fail() {
	echo "install.sh: $1" >&2
	exit 1
}

install_files() {
	for program in nft iptables systemctl; do
		command -v "$program" >/dev/null || fail "$program is missing; install the packages nftables, iptables and systemd"
	done
	[ -e "$manifest" ] || [ ! -e /usr/bin/swarm ] || fail "/usr/bin/swarm belongs to a package or was installed by hand; remove it first"
	is_upgrade=$([ ! -e "$manifest" ] || echo yes)
	# The manifest is written first, so that another run can complete or remove an interrupted installation.
	mkdir -p "${manifest%/*}"
	find usr -type f | sed 's,^,/,' >>"$manifest"
	for file in $(find usr etc -type f); do
		case $file in etc/*) [ ! -e "/$file" ] || continue ;; esac
		# A rename replaces a program in one step, also while it runs.
		install -D -m "$(stat -c %a "$file")" "$file" "/$file.new"
		mv "/$file.new" "/$file"
	done
	while read -r file; do [ -e ".$file" ] || rm -f "$file"; done <"$manifest"
	sort -u -o "$manifest" "$manifest"
	[ "$is_upgrade" ] || systemctl --quiet enable swarm-agent.service
	/usr/lib/swarm/lifecycle.sh start
}

remove_files() {
	[ -e "$manifest" ] || return 0
	if [ -e /usr/lib/systemd/system/swarm-agent.service ]; then
		usr/lib/swarm/lifecycle.sh stop
		systemctl --quiet disable swarm-agent.service swarm-agent.socket
	fi
	xargs rm -f <"$manifest"
	rm -rf /usr/lib/swarm /usr/share/doc/swarm /etc/needrestart/conf.d/swarm.conf
	[ ! -d /run/systemd/system ] || systemctl daemon-reload
}

[ "$(id -u)" -eq 0 ] || fail "run this script as root"
case ${1:-} in
'') install_files ;;
--remove) remove_files ;;
--purge)
	[ -e "$manifest" ] || [ ! -e /usr/bin/swarm-agent ] || fail "a package has installed Swarm; purge that package"
	remove_files
	# The directory may be a mount point.
	[ ! -d /var/lib/swarm ] || find /var/lib/swarm/ -mindepth 1 -delete
	mountpoint -q /var/lib/swarm || rm -rf /var/lib/swarm
	rm -f /etc/swarm/agent.toml
	[ ! -d /etc/swarm ] || rmdir --ignore-fail-on-non-empty /etc/swarm
	;;
*) fail "usage: install.sh [--remove | --purge]" ;;
esac
