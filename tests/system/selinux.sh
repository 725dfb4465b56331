#!/bin/sh
# Installs the package on an emulated Debian 13 machine that enforces SELinux. Containers then use each kind of file that the agent
# mounts, also after a reload, a restart of the agent and a reboot.
#
# `make test-long PART=selinux` builds what this needs.
set -eu
cd "$(dirname "$0")/../.."
[ "${SWARM_ISOLATED:-}" ] || exec sh scripts/isolated.sh sh tests/system/selinux.sh
. tests/system/guests_lib.sh

programs=/usr/bin
kernel_options=security=selinux

# Debian's policy gets two properties of Fedora's: it does not confine dockerd, and systemd cannot write the files in /var/lib.
prepare_root() {
	cp "$package" "$work/root/root/swarm.deb"
	cp -L /etc/resolv.conf "$work/root/etc/resolv.conf"
	printf '%s\n' '(typepermissive dockerd_t)' '(deny init_t var_lib_t (file (append write)))' >"$work/root/root/fedora.cil"
	in_root "$work/root" 'apt-get update
		apt-get install --yes --no-install-recommends selinux-policy-default policycoreutils selinux-utils netcat-openbsd
		: >/etc/resolv.conf
		semodule --noreload --install /root/fedora.cil
		sed -i s/^SELINUX=.*/SELINUX=enforcing/ /etc/selinux/config
		mkdir -p /etc/docker && echo "{\"selinux-enabled\": true}" >/etc/docker/daemon.json
		setfiles -F -m -e /proc /etc/selinux/default/contexts/files/file_contexts /' >"$work/selinux.log" 2>&1 ||
		fail "could not install SELinux: $(tail "$work/selinux.log")"
}

install_swarm() {
	expect "the guest boots" on 1 'systemctl is-active docker'
	same "the guest enforces its policy" "$(on 1 getenforce)" Enforcing
	on 1 'dpkg --install /root/swarm.deb
		tar -ch /busybox /usr/bin/nc.openbsd $(ldd /usr/bin/nc.openbsd | grep -o "/[^ ]*") 2>/dev/null |
			docker import --change "STOPSIGNAL SIGKILL" --change "CMD [\"/busybox\", \"sleep\", \"9999\"]" - 127.0.0.1:1/idle' >/dev/null ||
		fail "the installation"
	on 1 'swarm init --advertise-addr 192.0.2.1' >/dev/null || fail "the manager does not start"
}

# A container with a host name gets the agent's resolv.conf.
start_containers() {
	on 1 'echo first | swarm secret create password -
		echo setting | swarm config create settings -
		echo row >/root/table && tar -cC /root table | swarm volume import data
		swarm network create --driver overlay --attachable blue
		swarm service create --detach --name app --no-resolve-image --network blue --hostname app --reload-signal WINCH \
			--secret password --config settings --label swarm.api=viewer:cluster --mount source=data,target=/data 127.0.0.1:1/idle
		swarm service create --detach --name side --no-resolve-image --sidecar-of app --secret password 127.0.0.1:1/idle
		docker --host unix:///run/swarm/swarm.sock run --detach --name plain --restart always --network blue --hostname plain 127.0.0.1:1/idle' \
		>/dev/null || fail "the containers"
}

# usage: in_container NAME COMMAND
in_container() { on 1 "docker exec \$(docker ps --quiet --filter name=^$1) $2"; }
# usage: reads NAME FILE PATTERN
reads() { in_container "$1" "/busybox cat $2" | grep "$3"; }
lists_services() {
	in_container app "/busybox sh -c 'printf \"GET /services HTTP/1.0\r\n\r\n\" | nc.openbsd -U /var/run/docker.sock'" | grep '"side"'
}

# usage: check_files PASSWORD
check_files() {
	expect "a task reads its secret" reads app /run/secrets/password "$1"
	expect "a task reads its config" reads app /settings setting
	expect "a task reads an imported volume" reads app /data/table row
	expect "a task uses its service account" lists_services
	expect "a sidecar reads its secret" reads side /run/secrets/password "$1"
	for name in app side plain; do
		expect "$name reads the agent's resolv.conf" reads "$name" /etc/resolv.conf '^nameserver 10\.'
	done
}

# The same bind works without a label, so only the categories deny it.
check_separation() {
	secret=$(on 1 'grep -l first /var/lib/swarm/files/*/contents/* | head -n 1')
	on 1 "docker run --rm --volume $secret:/file:ro --security-opt label=disable 127.0.0.1:1/idle /busybox cat /file" >/dev/null || fail "the bind"
	on 1 "docker run --rm --volume $secret:/file:ro 127.0.0.1:1/idle /busybox cat /file" 2>&1 | grep -q 'Permission denied' ||
		fail "another container reads the secret of a task"
	echo "ok: no other container reads the secret of a task"
}

check_running_tasks() {
	before=$(on 1 'docker ps --quiet')

	on 1 'echo second >/root/password && swarm secret update --detach password /root/password' >/dev/null || fail "the new secret"
	expect "a task reads its reloaded secret" reads app /run/secrets/password second

	on 1 'systemctl restart swarm-agent'
	expect "the service account works after a restart of the agent" lists_services
	echo "$before" | grep -q "$(on 1 'docker ps --quiet --filter name=^app' | grep . || echo none)" || fail "the task was replaced"
}

# The agent has to undo a relabelling of the file system.
reboot_guest() {
	boot_id=$(on 1 'restorecon -RF /var/lib/swarm/resolvers && cat /proc/sys/kernel/random/boot_id')
	# The shutdown may end the connection before the response.
	on 1 'systemctl reboot' || true
	expect "the guest reboots" on 1 "! grep $boot_id /proc/sys/kernel/random/boot_id && systemctl is-active docker"
}

create_guests 1
power_on
install_swarm
start_containers
check_files first
check_separation
check_running_tasks
reboot_guest
check_files second
