# Shows root's SSH sessions what `swarm host reboot` needs: systemd, and a boot id of this host.
# The daemons of the host see neither. A reboot only creates /run/reboot-requested.
set -eu
# `start_sshd` has made /etc private.
mountpoint -q /etc

mkdir -p /run/fake-systemd /run/systemd
cd /run/fake-systemd
cat /proc/sys/kernel/random/uuid >boot_id
echo '#!/bin/sh' >systemctl
# The delay is that of the timer which the command asks for.
printf '#!/bin/sh\n(sleep 2; touch /run/reboot-requested) >/dev/null 2>&1 &\n' >systemd-run
cat >login <<-'END'
	#!/bin/sh
	PATH=/run/fake-systemd:$PATH exec unshare --mount sh -ec '
		mount -t tmpfs systemd /run/systemd
		mkdir /run/systemd/system
		mount --bind /run/fake-systemd/boot_id /proc/sys/kernel/random/boot_id
		exec sh "$@"' login "$@"
END
chmod +x systemctl systemd-run login
sed -i '/^root:/s|[^:]*$|/run/fake-systemd/login|' /etc/passwd
