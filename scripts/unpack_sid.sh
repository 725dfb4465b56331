#!/bin/sh
# Unpacks packages of Debian sid into DIRECTORY/root, without their dependencies. Installs nothing.
# usage: unpack_sid.sh DIRECTORY PACKAGE...
set -eu

work=$1
shift
# Uses the same mirror as the machine.
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' 'Component: main' | head -n 1)
mkdir -p "$work/state/lists/partial" "$work/cache/archives/partial" "$work/root"
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror sid main" >"$work/sources.list"
cat >"$work/apt.conf" <<END
Dir::State "$work/state";
Dir::State::status "/dev/null";
Dir::Cache "$work/cache";
Dir::Etc::sourcelist "$work/sources.list";
Dir::Etc::sourceparts "/dev/null";
Acquire::Languages "none";
Acquire::Retries "1";
Acquire::http::Timeout "10";
APT::Sandbox::User "root";
END
export APT_CONFIG="$work/apt.conf"
apt-get -qq update
(cd "$work" && apt-get -qq download "$@")
for package in "$work"/*.deb; do
	dpkg-deb -x "$package" "$work/root"
done
