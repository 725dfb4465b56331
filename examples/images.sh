#!/bin/sh
# Builds the example images from Debian's packages, without a registry, and loads them into the engine at DOCKER_HOST.
#
#     sh examples/images.sh vote etcd       builds missing images and loads them
#     sh examples/images.sh --make vote     only builds an archive for `docker load` in target/examples
#
# Each directory in images/ defines an image. `packages` are unpacked with their dependencies, `files` are copied over them, and
# `config.json` is the image configuration. An optional `finish.sh` replaces the maintainer scripts, and an optional `release` names
# another Debian than 12. Nothing is installed, so root is not needed.
# An archive is rebuilt only when its directory or this script changes.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
target=$(realpath -m "${CARGO_TARGET_DIR:-$here/../target}")
cache=$target/examples
# The images are the same on every machine and for every user.
umask 022
selected_release=
. "$here/../scripts/lib/debian.sh"
PATH=$PATH:/usr/sbin:/sbin

# Only maintainer scripts and installed systems need these dependencies.
unused='adduser debconf passwd init-system-helpers usrmerge dpkg lsb-base sysvinit-utils ucf sensible-utils perl perl-base
perl-modules-5.36 libperl5.36 libnumber-compare-perl libtext-glob-perl libfile-find-rule-perl libdbi-perl libconfig-inifiles-perl
systemd util-linux util-linux-extra mount dmsetup libdevmapper1.02.1 libcryptsetup12 libsystemd-shared libsemanage2 libsepol2
libpam-modules libpam-modules-bin java-common gcc-12-base perl-modules-5.40 libperl5.40'

fail() {
	echo "images: $*" >&2
	exit 1
}

# Downloads packages of $release with their dependencies.
download() {
	if [ "$release" != "$selected_release" ]; then
		select_release "$release" || fail "apt could not read the package list of $release"
		selected_release=$release
	fi
	release_apt --download-only install "$@" || fail "apt could not download $*"
}

# Lists the .deb files to unpack, in a fixed order.
list_archives() {
	release_apt -s install "$@" | sed -n 's/^Inst \([^ ]*\) (\([^ ]*\) .*/\1 \2/p' | sort | while read -r package version; do
		case " $(echo "$unused" | tr '\n' ' ') " in
		*" ${package%%:*} "*) ;;
		*) echo "$archives/${package%%:*}_$(echo "$version" | sed 's/:/%3a/')_"*.deb ;;
		esac
	done
}

unpack() {
	root=$1
	shift
	mkdir -p "$root/usr/bin" "$root/usr/sbin" "$root/usr/lib" "$root/usr/lib64" "$root/etc" "$root/proc" "$root/sys" "$root/dev" \
		"$root/tmp" "$root/run" "$root/root" "$root/var/log" "$root/var/lib"
	for directory in bin sbin lib lib64; do ln -s "usr/$directory" "$root/$directory"; done
	ln -s /run "$root/var/run"
	chmod 1777 "$root/tmp"
	packages=$(list_archives "$@")
	[ -n "$packages" ] || fail "apt names no packages for $*"
	for package in $packages; do
		dpkg-deb --fsys-tarfile "$package" | tar -x -C "$root" --keep-directory-symlink --no-same-owner --preserve-permissions \
			--exclude './usr/share/doc' --exclude './usr/share/man' --exclude './usr/share/locale' --exclude './usr/share/info' \
			--exclude './usr/share/lintian' --exclude './usr/share/bash-completion' --exclude './lib/systemd' \
			--exclude './usr/share/icons' --exclude './usr/lib/x86_64-linux-gnu/gconv'
	done
	# busybox provides the commands that no other package has.
	if [ -x "$root/bin/busybox" ]; then
		"$root/bin/busybox" --list | while read -r applet; do
			for directory in bin sbin; do [ ! -e "$root/usr/$directory/$applet" ] || continue 2; done
			ln -s busybox "$root/usr/bin/$applet"
		done
	fi
	echo 'root:x:0:0:root:/root:/bin/sh' >"$root/etc/passwd"
	echo 'root:x:0:' >"$root/etc/group"
	echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
}

# Hashes all inputs of an image.
key_of() {
	{ cat "$here/images.sh" && cd "$here/images/$1" && find . -type f -print | sort | while read -r file; do
		echo "$file"
		cat "$file"
	done; } | sha256sum | cut -d ' ' -f 1
}

# Writes an archive for `docker load`.
write_archive() {
	name=$1
	root=$2
	work=$3
	tar -C "$root" -c --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner . >"$work/layer.tar"
	layer=$(openssl dgst -sha256 -r "$work/layer.tar" | cut -d ' ' -f 1)
	printf '{"architecture":"%s","os":"linux","config":%s,"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
		"$(dpkg --print-architecture)" "$(cat "$here/images/$name/config.json")" "$layer" >"$work/config.json"
	config=$(sha256sum "$work/config.json" | cut -d ' ' -f 1)
	mv "$work/config.json" "$work/$config.json"
	printf '[{"Config":"%s.json","RepoTags":["swarm-example/%s:1"],"Layers":["layer.tar"]}]' "$config" "$name" >"$work/manifest.json"
	tar -C "$work" -c manifest.json "$config.json" layer.tar >"$work/archive"
	mv "$work/archive" "$cache/$name.tar"
	echo "sha256:$config" >"$cache/$name.id"
}

make_image() {
	name=$1
	[ -f "$here/images/$name/packages" ] || fail "there is no image $name"
	key=$(key_of "$name")
	if [ -f "$cache/$name.tar" ] && [ "$(cat "$cache/$name.key" 2>/dev/null)" = "$key" ]; then return; fi
	echo "images: building swarm-example/$name:1"
	mkdir -p "$cache"
	packages=$(tr '\n' ' ' <"$here/images/$name/packages")
	release=bookworm
	[ ! -f "$here/images/$name/release" ] || read -r release <"$here/images/$name/release"
	work=$(mktemp -d "$cache/work.XXXXXX")
	trap 'rm -rf "$work"' EXIT
	# shellcheck disable=SC2086 # One argument for each package.
	{
		download $packages
		unpack "$work/root" $packages
	}
	[ ! -d "$here/images/$name/files" ] || cp -R "$here/images/$name/files/." "$work/root/"
	[ ! -f "$here/images/$name/finish.sh" ] || (cd "$work/root" && sh -eu "$here/images/$name/finish.sh")
	write_archive "$name" "$work/root" "$work"
	echo "$key" >"$cache/$name.key"
	rm -rf "$work"
}

load_image() {
	found=$(docker image inspect --format '{{.Id}}' "swarm-example/$1:1" 2>/dev/null || true)
	if [ "$found" != "$(cat "$cache/$1.id")" ]; then docker load --quiet --input "$cache/$1.tar"; fi
}

load=yes
if [ "${1:-}" = --make ]; then
	load=no
	shift
fi
[ $# -gt 0 ] || fail "which images? There are: $(ls "$here/images" | tr '\n' ' ')"
for image in "$@"; do
	make_image "$image"
	if [ "$load" = yes ]; then load_image "$image"; fi
done
