#!/bin/sh
# Runs `swarm host add`, `upgrade`, `reboot` and `rm` from a laptop against three Debian hosts under a real systemd.
#
# Needs the packages of `make packages`, debootstrap, systemd-container and dpkg-dev. Takes some minutes.
set -eu
cd "$(dirname "$0")/../.."
[ "${SWARM_ISOLATED:-}" ] || exec sh scripts/isolated.sh sh tests/system/hosts.sh
. tests/system/hosts_lib.sh

programs=$work/first/usr/bin

nodes() { swarm host ls --format '{{.Hostname}} {{.Role}} {{.Status}} {{.Availability}} {{.Note}}' | xargs; }
three_managers='h1 Manager Ready Active h2 Manager Ready Active h3 Manager Ready Active'
units() { on_all 'systemctl show --value --property InvocationID swarm-agent swarm-manager docker'; }
workloads() { on_all 'systemctl show --value --property InvocationID docker containerd; docker ps --quiet | sort'; }
boot_ids() { on_all 'cat /proc/sys/kernel/random/boot_id'; }

# usage: refused TEXT ARGUMENT... Expects `swarm host` to fail with this text.
refused() {
	text=$1
	shift
	! output=$(swarm host "$@" 2>&1 </dev/null) || fail "swarm host $* has succeeded: $output"
	echo "$output"
	case $output in *"$text"*) echo "ok: swarm host $1 fails with: $text" ;; *) fail "the error lacks: $text" ;; esac
}

# usage: interrupt CONDITION ARGUMENT... Kills `swarm host` as soon as the shell command succeeds.
interrupt() {
	condition=$1
	shift
	: >"$work/output"
	laptop sh -c 'echo $$ >~/client; exec swarm host "$@"' - "$@" >"$work/output" 2>&1 </dev/null &
	client=$!
	until eval "$condition" >/dev/null 2>&1; do
		kill -0 "$client" 2>/dev/null || fail "swarm host $1 has ended too early: $(cat "$work/output")"
		sleep 0.1
	done
	kill -KILL "$(cat "$work/client")"
	wait "$client" || true
	cat "$work/output"
}
has_printed() { grep "$1" "$work/output"; }

# Unpacks the package as the first build. The programs of the second one are a byte longer. The agent of broken.deb does not start.
create_builds() {
	dpkg-deb --raw-extract "$package" "$work/first"
	cp -a "$work/first" "$work/second"
	for program in "$work"/second/usr/bin/*; do echo >>"$program"; done
	dpkg-deb -Znone --build "$work/second" "$work/second.deb" >/dev/null
	sed -i 's/^ExecStart=.*/& --unknown/' "$work/second/usr/lib/systemd/system/swarm-agent.service"
	dpkg-deb -Znone --build "$work/second" "$work/broken.deb" >/dev/null
}

# usage: runs_build NAME NUMBER...
runs_build() {
	build=$1
	shift
	for number in "$@"; do
		for unit in swarm-agent swarm-manager; do
			same "$unit on h$number is the $build build" "$(cksum <"$work/$build/usr/bin/$unit")" \
				"$(on "$number" "cksum </proc/\$(systemctl show --value --property MainPID $unit)/exe")"
		done
	done
}

check_add() {
	set -- --package "$package_dir" ops@h1 ops@h2 ops@h3
	host add --dry-run "$@"
	on_all '[ ! -e /usr/bin/swarm ]' || fail "the dry run has installed Swarm"
	# Another apt holds the lock of dpkg until the installation has run into it.
	on 3 'systemd-run --quiet --setenv NEEDRESTART_SUSPEND=1 apt-get install --yes --reinstall nftables \
		-o DPkg::Pre-Invoke::="touch /locked; until grep -s lock /var/tmp/swarm-*/output; do sleep 0.1; done"'
	expect "dpkg is locked on h3" on 3 'ls /locked'
	interrupt "on 2 'grep \"install containerd\" /var/log/dpkg.log'" add "$@"
	host add "$@"
	laptop docker context use swarm
	same "an interrupted add continues" "$(nodes)" "$three_managers"
	same "the docker CLI uses the context" "$(laptop docker node ls --format '{{.Hostname}}' | xargs)" 'h1 h2 h3'
	before=$(units)
	host add "$@"
	same "another add restarts nothing" "$(units)" "$before"
	host ls
}

start_services() {
	on_all 'tar -cC / busybox | docker import --change "CMD [\"/busybox\", \"httpd\", \"-f\"]" - web' >/dev/null
	# The first start of a debug build on a busy machine can take longer than two heartbeats of 5 s.
	swarm update --dispatcher-heartbeat 20s
	set -- service create --quiet --no-resolve-image --init --update-monitor 1s
	swarm "$@" --name web --mode global --publish 8080:80 web
	swarm "$@" --name db --mount source=data,target=/data web
	swarm service exec db /busybox touch /data/row
}

check_upgrade() {
	before=$(workloads)
	# needrestart would now restart dockerd after any run of apt.
	on_all 'cp /usr/sbin/dockerd /usr/sbin/dockerd.new && mv /usr/sbin/dockerd.new /usr/sbin/dockerd
		echo "\$nrconf{restart} = q(a); \$nrconf{override_rc} = {};" >/etc/needrestart/conf.d/all.conf'
	interrupt "pgrep --exact dpkg" upgrade --package "$work/second.deb"
	host upgrade --package "$work/second.deb"
	runs_build second 1 2 3
	finished=$(units)
	host upgrade --package "$work/second.deb"
	same "another upgrade restarts nothing" "$(units)" "$finished"
	swarm update --autolock >/dev/null
	host upgrade --package "$package"
	runs_build first 1 2 3
	same "an upgrade unlocks the managers" "$(nodes)" "$three_managers"
	same "the upgrades restart neither dockerd nor a container" "$(workloads)" "$before"
}

check_reboot() {
	refused 'the volume leaves with the host' rm "$(swarm service ps --format '{{.Node}}' db)"
	paused=$([ "$(swarm service ps --format '{{.Node}}' db)" = h3 ] && echo h2 || echo h3)
	swarm node update --availability pause "$paused"
	swarm service create --quiet --no-resolve-image --init --update-monitor 1s --name wiki --label swarm.restart=in-place web
	swarm service exec wiki /busybox touch /page
	before=$(boot_ids)
	interrupt "has_printed 'h3: rebooting'" reboot h2 h3
	host reboot --all
	swarm service exec wiki /busybox ls /page || fail "the wiki has lost its container"
	swarm service rm wiki
	same "each host has a new boot id" "$(boot_ids | grep -cvF "$before")" 3
	same "no host has rebooted twice" "$(cat "$work"/h?/console.log | grep -c 'Welcome to')" 6
	same "a paused node stays paused" "$(swarm node inspect --format '{{.Spec.Availability}}' "$paused")" pause
	swarm node update --availability active "$paused"
	same "the other nodes are active again" "$(nodes)" "$three_managers"
	swarm service exec db /busybox ls /data/row || fail "the database has lost its data"
	expect "the published port responds" laptop busybox wget -qO /dev/null http://192.0.2.1:8080/etc/hostname
}

check_failed_upgrade() {
	refused 'Stopped at' upgrade --package "$work/broken.deb" h2 h3
	same "the fault reaches one host" "$(on_all 'systemctl is-active swarm-agent || true' | grep -cx active)" 2
	host upgrade --package "$package"
	runs_build first 1 2 3
}

check_rm() {
	refused 'last manager' rm h1 h2 h3
	host rm --move-volumes h1 h2
	same "the context leads to the remaining manager" "$(laptop docker node ls --format '{{.Hostname}}')" h3
	swarm service exec db /busybox ls /data/row || fail "the database has lost its data"
	refused 'fewer than three managers' reboot h3
	host reboot --allow-downtime h3
}

check_bare_programs() {
	on 1 'dpkg --purge swarm' >/dev/null
	host add --role manager ops@h1
	runs_build first 1
	programs=$work/second/usr/bin
	host upgrade h1
	runs_build second 1
	same "a host joins and upgrades without a package" "$(nodes)" 'h1 Manager Ready Active h3 Manager Ready Active'
	expect "no upload remains" on_all '! ls -d /var/tmp/swarm*'
}

create_builds
boot_hosts docker bare docker
check_add
start_services
check_upgrade
check_reboot
check_failed_upgrade
check_rm
check_bare_programs
