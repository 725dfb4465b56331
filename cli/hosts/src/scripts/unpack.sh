# Saves standard input as $file, unpacks it, and proves that its programs run. Prints the version, and "installed" if the host has
# the same programs.
fail() {
	echo "$1" >&2
	exit 1
}
architecture() {
	case $(od -An -j18 -N1 -tx1 "$1") in
	*3e) echo x86_64 ;;
	*b7) echo aarch64 ;;
	*) echo "another architecture" ;;
	esac
}
cat >"$file"
mkdir root
case $file in
*.deb) dpkg-deb --extract "$file" root ;;
*.rpm) rpm2archive - <"$file" | tar -xz -C root --touch ;;
*) tar -xzf "$file" -C root --strip-components 1 --no-same-owner --touch ;;
esac
state=installed
# dpkg may have unpacked the programs without configuring the package.
[ "$file" != swarm.deb ] || dpkg-query --status swarm 2>/dev/null | grep -q '^Status: .* ok installed' || state=new
for program in swarm swarm-agent swarm-manager swarm-proxy swarm-backup; do
	path=/usr/bin/$program
	[ -f root$path ] || fail "the package has no program $program"
	[ "$(architecture root$path)" = "$(architecture /bin/sh)" ] ||
		fail "the package is for $(architecture root$path), but the host is $(uname -m); name another one with --package"
	reason=$(root$path --help 2>&1 >/dev/null) ||
		fail "$program does not run with $(getconf GNU_LIBC_VERSION 2>/dev/null || echo "this C library"); name a release with --package: $reason"
	[ $state = installed ] && [ -f $path ] && [ "$(sha256sum <$path)" = "$(sha256sum <root$path)" ] || state=new
done
version=$(root/usr/bin/swarm --version)
echo "${version##* } $state"
