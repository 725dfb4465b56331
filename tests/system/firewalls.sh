#!/bin/sh
# Tests the routing mesh beside a real firewalld and a real ufw, with the commands of docs/guides/firewall.md. usage: firewalls.sh [DEBIAN_RELEASE]
#
# Needs root, debootstrap, systemd-container and the packages of `make packages`.
set -eu
cd "$(dirname "$0")/../.."
. tests/system/systemd_lib.sh

reaches_outside() { inside sh -c 'docker exec "$(docker ps --quiet --filter name=web)" /busybox timeout 2 /busybox wget -qO- http://192.0.2.2/'; }
mesh_works() { is_published 8080 && reaches_outside; }
uplink_is_in() { [ "$(inside firewall-cmd --get-zone-of-interface sw34ca50up)" = "$1" ]; }

boot "${1:-bookworm}" firewalld ufw
inside systemctl disable --quiet --now firewalld
inside sh -c 'rm -f /etc/firewalld/zones/docker.xml /etc/firewalld/policies/docker-*; systemctl restart docker'
run_documented install.md 'apt install'
inside sh -ec 'swarm init --advertise-addr 192.0.2.1
	swarm service create --detach --name web --no-resolve-image --publish 8080:80 --publish 8081:80 --init web' >/dev/null
expect "the mesh works" mesh_works

run_documented firewall.md 'nft '
is_published 8081 2>/dev/null && fail "a table of the operator does not close the port"
inside nft delete table ip mine
expect "the port opens again" is_published 8081
run_documented firewall.md 'iptables -I DOCKER-USER'
is_published 8081 2>/dev/null && fail "DOCKER-USER does not close the port"

inside sh -c 'iptables -P FORWARD DROP && iptables -F'
expect "the mesh works after iptables -F" mesh_works
expect "the log names the repair" inside sh -c 'journalctl --unit swarm-agent | grep "rule FORWARD -j sw34ca50-forward was missing"'
expect "the doctor reports dockerd's lost rules" inside sh -c 'swarm doctor | grep "lacks the rules of dockerd"'

inside systemctl start firewalld
expect "the uplink is in a zone when firewalld starts after dockerd" uplink_is_in trusted
expect "the mesh works" mesh_works
inside systemctl restart docker
inside systemctl restart firewalld
expect "the uplink is in Docker's zone after a restart of firewalld" uplink_is_in docker
expect "the mesh works" mesh_works

run_documented firewall.md 'firewall-cmd'
expect "the zone opens the ports of the swarm" inside firewall-cmd --query-port 4789/udp
expect "the mesh works after a reload" mesh_works
is_published 8081 2>/dev/null && fail "DOCKER-USER does not close the port"
# dockerd sets the policy DROP only if it has enabled forwarding itself. That policy would hide a missing jump to DOCKER-USER.
inside iptables -P FORWARD ACCEPT
cat >"$root/probe.py" <<'END'
import os, socket, sys, time
end, attempts, accepted = time.monotonic() + 60, 0, 0
while time.monotonic() < end and not os.path.exists("/reloaded"):
    with socket.socket() as client:
        client.settimeout(0.02)
        attempts += 1
        accepted += client.connect_ex(("192.0.2.1", 8081)) == 0
print(f"{accepted} of {attempts} connections to the closed port succeeded")
sys.exit(accepted > 0)
END
inside ip netns exec outside python3 /probe.py &
probe=$!
for round in 1 2 3; do
	inside firewall-cmd --quiet --reload
	expect "the mesh works after reload $round" mesh_works
done
touch "$root/reloaded"
wait "$probe" || fail "a reload opens a closed port"
uplink_is_in docker || fail "a reload has removed the uplink from its zone"
inside systemctl stop firewalld
expect "the mesh works after firewalld has stopped" mesh_works

run_documented firewall.md 'ufw '
expect "ufw is active" inside sh -c 'ufw status | grep "4789.*/udp"'
expect "the mesh works with ufw" mesh_works
inside ufw reload >/dev/null
expect "the mesh works after a reload of ufw" mesh_works
inside ufw disable >/dev/null

inside systemctl start firewalld
expect "the uplink is in its zone again" uplink_is_in docker
run_documented install.md 'apt purge'
expect "the removal leaves no rule and no zone entry" inside sh -c '! { iptables-save; nft list ruleset; firewall-cmd --get-active-zones; } | grep sw34ca50'
