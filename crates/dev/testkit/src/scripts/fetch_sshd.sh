# Writes an archive of OpenSSH's server, sudo and the libraries that the machine lacks for them. Installs nothing. Argument: its path.
set -eu
to=$1
mkdir -p "$(dirname "$to")"
# Several hosts may run the script at the same time.
exec 9>"$to.lock"
flock 9
[ ! -f "$to" ] || exit 0

work=$to.work
rm -rf "$work"
mkdir -p "$work/archives/partial" "$work/lists/partial" "$work/usr/lib"
ln -s usr/lib "$work/lib"
apt() {
	apt-get -qq -o "Dir::Cache=$work" -o APT::Sandbox::User=root -o Debug::NoLocking=1 "$@"
}
download() {
	apt "$@" install --download-only --reinstall --no-install-recommends openssh-server sudo
}
# The machine's package lists may be missing or outdated.
if ! download; then
	apt -o "Dir::State::lists=$work/lists" update
	download -o "Dir::State::lists=$work/lists"
fi
for package in "$work"/archives/*.deb; do
	dpkg-deb --fsys-tarfile "$package" | tar -x -C "$work" --keep-directory-symlink --exclude ./usr/share
done
tar -c -f "$work/archive" -C "$work" usr
mv "$work/archive" "$to"
rm -rf "$work"
