# Starts sshd inside a test host. Arguments: the host's directory, the archive of `scripts/fetch.sh sshd`.
set -eu
host_dir=$1
archive=$2
keys=$SWARM_BED/ssh
umask 022
[ ! -e /run/sshd.pid ] || exit 0

# Everything that the host writes to these directories goes to its own disk.
layers=$host_dir/layers
mkdir -p "$layers"
# overlayfs cannot keep its changes on another overlayfs.
[ "$(stat --file-system --format %T "$layers")" != overlayfs ] || mount -t tmpfs layers "$layers"
for directory in /etc /usr /var/lib; do
	mkdir -p "$layers/upper$directory" "$layers/work$directory"
	mount -t overlay -o "lowerdir=$directory,upperdir=$layers/upper$directory,workdir=$layers/work$directory" overlay "$directory"
done
case $host_dir in
/var/tmp/*) ;;
*) install -d -m 1777 "$host_dir/var-tmp" && mount --bind "$host_dir/var-tmp" /var/tmp ;;
esac
# The overlay hides the mounts of the init script.
cp --remove-destination "$SWARM_BED/hosts" "$SWARM_BED/resolv.conf" /etc
tar -x -f "$archive" -C / --keep-directory-symlink

mkdir -p "$keys" /run/sshd "$host_dir/home/root" "$host_dir/home/ops"
(
	flock 9
	for key in host user; do
		[ -e "$keys/$key" ] || ssh-keygen -q -t ed25519 -N '' -C '' -f "$keys/$key"
	done
) 9>"$keys/lock"

# root gets another home, because ssh must not read or change the developer's files.
sed -i '/^\(root\|ops\|sshd\):/d' /etc/passwd
cat >>/etc/passwd <<END
root:*:0:0::$host_dir/home/root:/bin/sh
ops:*:61000:65534::$host_dir/home/ops:/bin/sh
sshd:*:61001:65534::/run/sshd:/usr/sbin/nologin
END
sed -i '/^\(root\|ops\):/d' /etc/shadow
printf '%s:*:::::::\n' root ops >>/etc/shadow
chown ops "$host_dir/home/ops"

path=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
printf '%s required pam_permit.so\n' auth account session >/etc/pam.d/sudo
rm -f /etc/sudoers /etc/ssh/ssh_config /etc/ssh/sshd_config /etc/ssh/ssh_known_hosts
cat >/etc/sudoers <<END
Defaults env_reset, use_pty, !fqdn, secure_path="$path"
root, ops ALL=(ALL:ALL) NOPASSWD: ALL
END
chmod 440 /etc/sudoers

install -m 644 "$keys/user.pub" /etc/ssh/authorized_keys
echo "* $(cat "$keys/host.pub")" >/etc/ssh/ssh_known_hosts
# The default key exchange costs ten times the CPU time.
cat >/etc/ssh/ssh_config <<END
IdentityFile $keys/user
KexAlgorithms curve25519-sha256
END
cat >/etc/ssh/sshd_config <<END
HostKey $keys/host
AuthorizedKeysFile /etc/ssh/authorized_keys
AuthenticationMethods publickey
PidFile /run/sshd.pid
StrictModes no
END
/usr/sbin/sshd -E "$host_dir/sshd.log"
