#!/bin/sh
# A transaction of nftables is atomic, but a rule with an anonymous map is not replaced atomically. While a chain is flushed and gets the
# same DNAT rule again in one transaction, a rare packet matches neither the old rule nor the new one. It reaches the next rule, so without
# one the connection is refused.
#
# Observed with nft 1.0.6 on Linux 7.3: "a packet has passed the map", within two minutes. Needs root, python3 and two cores.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | head -n 1)
mkdir -p lists/partial
printf "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror %s main\n" bookworm >sources.list
apt() {
	apt-get -qq -o APT::Sandbox::User="$(id -un)" -o Dir::Etc::SourceList="$dir/sources.list" -o Dir::Etc::SourceParts=- \
		-o Dir::State::Lists="$dir/lists" -o Dir::Cache="$dir" -o Acquire::Languages=none "$@"
}
apt update
apt download nftables=1.0.6-2+deb12u2 libnftables1=1.0.6-2+deb12u2 libnftnl11/bookworm libjansson4/bookworm libedit2/bookworm
for package in ./*.deb; do dpkg-deb --extract "$package" root; done

cat >replace.py <<'END'
import multiprocessing, select, socket, struct, subprocess, sys, time

RULES = """flush chain ip t balancer
add rule ip t balancer meta l4proto tcp dnat to numgen inc mod 1 map { 0 : 127.0.0.2 } : 81
add rule ip t balancer meta l4proto tcp dnat to 127.0.0.3:81"""

def nft(script):
    subprocess.run(["root/usr/sbin/nft", script], check=True)

def replace_forever():
    while True:
        nft(RULES)

nft("""add table ip t; add chain ip t balancer; add chain ip t output { type nat hook output priority -105; }
add rule ip t output tcp dport 80 jump balancer;""" + RULES)
mapped, fallback = (socket.create_server((address, 81)) for address in ("127.0.0.2", "127.0.0.3"))
multiprocessing.get_context("fork").Process(target=replace_forever, daemon=True).start()
deadline = time.monotonic() + 300
while time.monotonic() < deadline:
    with socket.create_connection(("127.0.0.1", 80)) as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        if fallback in select.select([mapped, fallback], [], [])[0]:
            print("a packet has passed the map")
            sys.exit()
        mapped.accept()[0].close()
sys.exit("the map has translated every packet")
END
LD_LIBRARY_PATH=$(echo "$dir"/root/usr/lib/*-linux-gnu) unshare --net sh -c 'ip link set lo up && python3 replace.py'
