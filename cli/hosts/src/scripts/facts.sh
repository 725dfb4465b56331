# Prints one KEY=VALUE line for each fact. It changes nothing.
has() { command -v "$1" >/dev/null; }
if [ "$(uname -s)" != Linux ]; then
	echo "Swarm needs Linux, but the system is $(uname -s)" >&2
	exit 1
fi
echo "time=$(date +%s)"
echo "hostname=$(uname -n)"
echo "architecture=$(uname -m)"
# Cloned machines share their machine id, and containers share their boot id.
echo "identity=$(cat /proc/sys/kernel/random/boot_id) $(readlink /proc/self/ns/net)"
[ ! -e /etc/os-release ] || (set +u && . /etc/os-release && echo "distribution=$ID")
for program in apt-get dnf docker dockerd iptables nft swarm-agent; do
	! has $program || echo "program=$program"
done
! has swarm-agent || ! version=$(swarm-agent --version 2>/dev/null) || echo "version=${version##* }"
[ ! -d /run/systemd/system ] || echo systemd=
[ ! -S /var/run/docker.sock ] || echo engine-socket=
[ ! -S /run/swarm/swarm.sock ] || echo agent-socket=
[ ! -e /var/lib/swarm/node.json ] || echo membership=
if [ -e /usr/lib/swarm/manifest ]; then
	echo installation=archive
elif [ -e /usr/bin/swarm-agent ] && dpkg-query --listfiles swarm 2>/dev/null | grep -qx /usr/bin/swarm-agent; then
	echo installation=deb
elif [ -e /usr/bin/swarm-agent ] && rpm --query --file /usr/bin/swarm-agent >/dev/null 2>&1; then
	echo installation=rpm
elif [ -e /usr/bin/swarm ]; then
	echo foreign-program=
fi
if [ "${SUDO_UID:-0}" != 0 ] && ! id -nG "$SUDO_USER" | tr ' ' '\n' | grep -qx docker; then
	echo "unprivileged-login=$SUDO_USER"
fi
! has ip || ip -oneline address show up scope global | while read -r _ interface _ address _; do
	echo "address=$interface $address"
done
