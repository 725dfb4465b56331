#!/bin/sh
# Writes a .deb, an .rpm and a .tar.gz for this machine's architecture to target/packages.
#
# SWARM_BIN_DIR names a directory with finished programs to pack instead. They run only where their glibc is available.
set -eu
cd "$(dirname "$0")/.."
umask 022
# The oldest supported hosts are Debian 11 and Ubuntu 20.04 with 2.31, and RHEL 8 with this version. agent/Cargo.toml repeats it.
glibc=2.28
out=target/packages
root=$out/root
tools=$(realpath -m "${CARGO_TARGET_DIR:-target}")/package-tools
PATH=$tools/bin:$PATH
sh scripts/setup.sh web packages

# usage: install_tool NAME VERSION. Optimizing more than the compressor would take longer than the tool ever runs.
install_tool() {
	[ -x "$tools/bin/$1" ] || cargo install --locked --debug --root "$tools" "$1@$2" \
		--config profile.dev.package.zstd-sys.opt-level=2
}
install_tool cargo-deb 3.8.0
install_tool cargo-generate-rpm 0.21.1

bin_dir=${SWARM_BIN_DIR:-}
if [ ! "$bin_dir" ]; then
	# Zig links against any version of glibc. Unlike a static musl build, this keeps the host's name resolution and glibc's allocator.
	if [ ! -x "$tools/bin/cargo-zigbuild" ]; then
		echo "packages: installing Zig into $tools"
		/usr/bin/python3 -m venv "$tools"
		"$tools/bin/pip" install --quiet ziglang==0.14.1 cargo-zigbuild==0.20.1
	fi
	sh scripts/web.sh
	triple=$(uname -m)-unknown-linux-gnu
	cargo zigbuild --locked --profile dist --target "$triple.$glibc" --package swarm-cli --package swarm-agent --package swarm-manager \
		--package swarm-proxy --package swarm-backup
	bin_dir=${CARGO_TARGET_DIR:-target}/$triple/dist
fi

if grep -qF swarm-web-stub "$bin_dir/swarm-manager"; then
	echo "packages: $bin_dir/swarm-manager has no web UI; run \`sh scripts/web.sh\` and build it again" >&2
	exit 1
fi

rm -rf "$out"
for program in swarm swarm-agent swarm-manager swarm-proxy swarm-backup; do install -D -t "$root/usr/bin" "$bin_dir/$program"; done
install -D -t "$root/usr/lib/swarm" packaging/lifecycle.sh
install -D -m 644 -t "$root/usr/lib/systemd/system" packaging/systemd/swarm-* packaging/systemd/swarm.slice
install -D -m 644 -t "$root/usr/lib/tmpfiles.d" packaging/systemd/swarm.conf
install -D -m 644 packaging/systemd/sysusers.conf "$root/usr/lib/sysusers.d/swarm.conf"
install -D -m 644 -t "$root/usr/share/doc/swarm" README.md CHANGELOG.md LICENSE
find docs -type f | while read -r file; do install -D -m 644 "$file" "$root/usr/share/doc/swarm/$file"; done
install -D -m 644 -t "$root/etc/swarm" packaging/agent.toml
install -D -m 644 packaging/needrestart.conf "$root/etc/needrestart/conf.d/swarm.conf"
"$bin_dir/swarm" man "$root/usr/share/man/man1"
gzip -9n "$root"/usr/share/man/man1/*
complete() { "$bin_dir/swarm" completion "$1" | install -D -m 644 /dev/stdin "$root/usr/share/$2"; }
complete bash bash-completion/completions/swarm
complete fish fish/vendor_completions.d/swarm.fish
# Debian's zsh searches the first directory, and Fedora's the second.
complete zsh zsh/vendor-completions/_swarm
complete zsh zsh/site-functions/_swarm

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
# Both formats sort a version with a tilde before its release.
package_version=$(echo "$version" | tr - "~")
# Debian and Ubuntu have an unrelated package "swarm" at version 3. Without the epoch, `apt upgrade` would install it over this one.
cargo deb --quiet --package swarm-agent --no-build --no-strip --compress-system --deb-version "1:$package_version-1" \
	--output "$out/swarm_$version-1_$(dpkg --print-architecture).deb" >/dev/null
cargo generate-rpm --package agent --set-metadata "version = '$package_version'" --output "$out/swarm-$version-1.$(uname -m).rpm"
install packaging/install.sh "$root/"
name=swarm-$version-linux-$(uname -m)
tar -czf "$out/$name.tar.gz" -C "$out" --owner 0 --group 0 --transform "s,^root,$name," root
rm -r "$root"
ls "$out"/*
