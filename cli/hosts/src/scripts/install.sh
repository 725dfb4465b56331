# Defines the steps of an installation. They run in the directory that unpack.sh has filled, and each can run again.
has() { command -v "$1" >/dev/null; }
# needrestart would restart dockerd or the manager.
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1

# A new cloud host upgrades its packages at the first boot. DPkg::Lock::Timeout covers only one of the locks.
when_unlocked() {
	deadline=$(($(date +%s) + 600))
	until "$@" >output 2>&1; do
		if ! grep -qE 'Could not get lock|locked by' output || [ "$(date +%s)" -ge $deadline ]; then
			cat output
			return 1
		fi
		sleep 2
	done
}

install_packages() {
	if has apt-get; then
		# apt refuses to run after an interrupted dpkg.
		when_unlocked dpkg --force-confold --configure --pending
		when_unlocked apt-get install --yes --quiet --no-remove --no-install-recommends -o Dpkg::Options::=--force-confold "$@"
	else
		dnf install --assumeyes "$@"
	fi
}

# Arguments: the missing programs.
install_programs() {
	# One broken repository fails the update. The installation fails too if it needs that repository.
	! has apt-get || when_unlocked apt-get update --quiet || true
	packages=
	for program; do
		case $program in
		nft) packages="$packages nftables" ;;
		iptables) packages="$packages iptables" ;;
		dockerd) packages="$packages $(engine_packages)" ;;
		docker) packages="$packages $(client_package)" ;;
		esac
	done
	install_packages $packages
}

engine_packages() {
	if has apt-get; then echo docker.io ca-certificates; else echo moby-engine; fi
	# dockerd starts no container if the kernel has AppArmor and its parser is missing.
	! has apt-get || ! grep -qs Y /sys/module/apparmor/parameters/enabled || echo apparmor
}

client_package() {
	if ! has apt-get; then
		if dnf info docker-cli >/dev/null 2>&1; then echo docker-cli; else echo moby-engine; fi
	elif apt-cache show docker-cli 2>/dev/null | grep -q '^Package:'; then
		# Debian 13 has moved the client out of docker.io.
		echo docker-cli
	else
		echo docker.io
	fi
}

start_unit() {
	systemctl --quiet enable "$1"
	systemctl start "$1"
}

# Also replaces another build of the same version.
install_swarm() {
	case $1 in
	# Only dpkg can replace a build whose agent has failed to start. Only apt can add a missing dependency.
	*.deb) when_unlocked dpkg --force-confold --install "$1" || install_packages --reinstall --allow-downgrades "./$1" ;;
	# rpm 6 demands a signature by default, and the operator's file has none. rpm still checks its digests, and fetches no other package.
	*.rpm) rpm --upgrade --nosignature --replacepkgs --replacefiles --oldpackage "$1" ;;
	*) sh root/install.sh ;;
	esac
}
