# Downloads the packages of any Debian release, without root and without installing them. The caller sets $target.
#
# A release is pinned and a version is not, so an update in Debian breaks nothing. DEBIAN_MIRROR names another mirror than the machine's.
# shellcheck shell=sh

own_release() {
	sed -n 's/^VERSION_CODENAME=//p' /etc/os-release
}

find_mirror() {
	for suite in "$(own_release)" stable oldstable testing unstable sid; do
		# shellcheck disable=SC2016 # apt expands the variable.
		apt-get indextargets --no-release-info --format '$(REPO_URI)' 'Created-By: Packages' 'Component: main' "Release: $suite"
	done | grep -m 1 debian
}

# usage: select_release RELEASE. Afterwards `release_apt` sees that release and no installed package, and downloads into $archives.
select_release() {
	apt_dir=$target/debian/$1
	archives=$apt_dir/archives
	mirror=${DEBIAN_MIRROR:-$(find_mirror)} || {
		echo "apt has no source for Debian; set DEBIAN_MIRROR to the address of a mirror" >&2
		return 1
	}
	mkdir -p "$apt_dir/lists/partial" "$archives/partial" "$apt_dir/empty"
	echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg target=Packages] $mirror $1 main" >"$apt_dir/sources.list"
	# The machine's settings for proxies still apply. Its hooks would need root.
	cat >"$apt_dir/apt.conf" <<END
#clear APT::Update;
#clear APT::Default-Release;
APT { Sandbox::User "$(id -un)"; Install-Recommends "false"; };
Dir { State "$apt_dir"; State::status "/dev/null"; Cache "$apt_dir"; Cache::pkgcache "pkgcache.bin"; };
Dir::Etc { sourcelist "$apt_dir/sources.list"; sourceparts "$apt_dir/empty"; preferencesparts "$apt_dir/empty"; };
Debug::NoLocking "true";
END
	# An older list can name versions that the mirror has deleted.
	release_apt --error-on=any update
}

release_apt() {
	apt-get -qq --config-file "$apt_dir/apt.conf" "$@" </dev/null
}
