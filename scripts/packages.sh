#!/bin/sh
# Replaces target/packages with the packages of these targets. usage: packages.sh [amd64 | arm64 | macos]... | all
#
# An architecture gets a .deb, an .rpm and a .tar.gz, and the default is that of this machine. macos gets only the command line, for arm64.
# PROFILE=dist builds as for a release: slightly faster programs and smaller files, in much more time.
# SWARM_BIN_DIR names a directory with finished programs of one target to pack instead. They run only where their glibc is available.
set -eu
cd "$(dirname "$0")/.."
umask 022
# The oldest supported hosts are Debian 11 and Ubuntu 20.04 with 2.31, and RHEL 8 with this version. agent/Cargo.toml repeats it.
glibc=2.28
out=target/packages
root=$out/root
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
tools=$target/package-tools
PATH=$tools/bin:$PATH
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
# The `swarm` that writes the manual. It must run on this machine.
native_cli=

fail() {
	echo "packages: $1" >&2
	exit 1
}

profile=${PROFILE:-dist-quick}
case $profile in
dist) deb_compression= rpm_compression=zstd ;;
dist-quick) deb_compression=--fast rpm_compression=gzip ;;
*) fail "there is no profile $profile; there are: dist-quick dist" ;;
esac

# usage: install_tool NAME VERSION. Optimizing more than the compressors would take longer than the tool ever runs.
install_tool() {
	[ -x "$tools/bin/$1" ] || cargo install --locked --debug --root "$tools" "$1@$2" \
		--config profile.dev.package.zstd-sys.opt-level=2 --config profile.dev.package.zlib-rs.opt-level=2
}

# Zig links against any version of glibc. Unlike a static musl build, this keeps the host's name resolution and glibc's allocator.
install_zig() {
	versions="ziglang==0.17.1 cargo-zigbuild==0.25.1"
	if ! grep -qsxF "$versions" "$tools/zig-versions"; then
		echo "packages: installing Zig into $tools"
		/usr/bin/python3 -m venv "$tools"
		# shellcheck disable=SC2086 # One argument for each package.
		"$tools/bin/pip" install --quiet $versions
		echo "$versions" >"$tools/zig-versions"
	fi
}

# usage: build_target TRIPLE[.GLIBC] CARGO_ARGUMENT... Sets $bin_dir.
build_target() {
	bin_dir=${SWARM_BIN_DIR:-$target/${1%%.*}/$profile}
	[ ! "${SWARM_BIN_DIR:-}" ] || return 0
	install_zig
	[ -d "$(rustc --print target-libdir --target "${1%%.*}")" ] || rustup target add "${1%%.*}" ||
		fail "install Rust's standard library for ${1%%.*}"
	cargo zigbuild --locked --profile "$profile" --target "$@"
}

install_linux_files() {
	for program in swarm swarm-agent swarm-manager swarm-proxy swarm-backup; do install -D -t "$root/usr/bin" "$bin_dir/$program"; done
	install -D -t "$root/usr/lib/swarm" packaging/lifecycle.sh
	install -D -m 644 -t "$root/usr/lib/systemd/system" packaging/systemd/swarm-* packaging/systemd/swarm.slice
	install -D -m 644 -t "$root/usr/lib/tmpfiles.d" packaging/systemd/swarm.conf
	install -D -m 644 packaging/systemd/sysusers.conf "$root/usr/lib/sysusers.d/swarm.conf"
	install -D -m 644 -t "$root/usr/share/doc/swarm" README.md CHANGELOG.md LICENSE
	find docs -type f | while read -r file; do install -D -m 644 "$file" "$root/usr/share/doc/swarm/$file"; done
	install -D -m 644 -t "$root/etc/swarm" packaging/agent.toml
	install -D -m 644 packaging/needrestart.conf "$root/etc/needrestart/conf.d/swarm.conf"
	"$native_cli" man "$root/usr/share/man/man1"
	gzip -9n "$root"/usr/share/man/man1/*
	add_completion() { "$native_cli" completion "$1" | install -D -m 644 /dev/stdin "$root/usr/share/$2"; }
	add_completion bash bash-completion/completions/swarm
	add_completion fish fish/vendor_completions.d/swarm.fish
	# Debian's zsh searches the first directory, and Fedora's the second.
	add_completion zsh zsh/vendor-completions/_swarm
	add_completion zsh zsh/site-functions/_swarm
}

# usage: write_archive PLATFORM. Consumes $root.
write_archive() {
	tar -czf "$out/swarm-$version-$1.tar.gz" -C "$out" --owner 0 --group 0 --transform "s,^root,swarm-$version-$1," root
	rm -r "$root"
}

# usage: pack_linux DEBIAN_ARCHITECTURE KERNEL_ARCHITECTURE. cli/hosts/src/package_folder.rs reads the names of the files.
pack_linux() {
	install_tool cargo-deb 3.8.0
	install_tool cargo-generate-rpm 0.21.1
	[ "${SWARM_BIN_DIR:-}" ] || sh scripts/web.sh
	build_target "$2-unknown-linux-gnu.$glibc" --package swarm-cli --package swarm-agent --package swarm-manager --package swarm-proxy \
		--package swarm-backup
	! grep -qF swarm-web-stub "$bin_dir/swarm-manager" ||
		fail "$bin_dir/swarm-manager has no web UI; run \`sh scripts/web.sh\` and build it again"
	if [ "$2" = "$(uname -m)" ]; then
		native_cli=$bin_dir/swarm
	elif [ ! "$native_cli" ]; then
		cargo build --locked --package swarm-cli
		native_cli=$target/debug/swarm
	fi
	install_linux_files
	# Both formats sort a version with a tilde before its release.
	package_version=$(echo "$version" | tr - "~")
	# Debian and Ubuntu have an unrelated package "swarm" at version 3. Without the epoch, `apt upgrade` would install it over this one.
	cargo deb --quiet --package swarm-agent --target "$2-unknown-linux-gnu" --no-build --no-strip --compress-system \
		$deb_compression --deb-version "1:$package_version-1" --output "$out/swarm_$version-1_$1.deb" >/dev/null
	cargo generate-rpm --package agent --arch "$2" --set-metadata "version = '$package_version'" \
		--payload-compress "$rpm_compression" --output "$out/swarm-$version-1.$2.rpm"
	install packaging/install.sh "$root/"
	write_archive "linux-$2"
}

# The linker of Zig 0.14 fails on this program. Rust's own takes Zig's list of the system's symbols instead of Apple's SDK.
select_macos_linker() {
	install_zig
	# Rust names all four libraries, and the program uses only symbols of the first.
	for library in System c m iconv; do
		install -D -m 644 "$tools"/lib/python*/site-packages/ziglang/lib/libc/darwin/libSystem.tbd "$tools/macos/lib$library.tbd"
	done
	export CARGO_TARGET_AARCH64_APPLE_DARWIN_LINKER=rust-lld CARGO_TARGET_AARCH64_APPLE_DARWIN_RUSTFLAGS="-Lnative=$tools/macos"
	# Zig compiles the C sources for this version.
	export MACOSX_DEPLOYMENT_TARGET=13.0
}

pack_macos() {
	[ "${SWARM_BIN_DIR:-}" ] || select_macos_linker
	build_target aarch64-apple-darwin --package swarm-cli
	install -D -t "$root" "$bin_dir/swarm"
	install -m 644 LICENSE "$root/"
	write_archive macos-arm64
}

[ $# -gt 0 ] || set -- "$(dpkg --print-architecture)"
[ "$*" != all ] || set -- amd64 arm64 macos
for name; do
	case $name in amd64 | arm64 | macos) ;; *) fail "there is no target $name; there are: amd64 arm64 macos all" ;; esac
done
[ $# -eq 1 ] || [ ! "${SWARM_BIN_DIR:-}" ] || fail "SWARM_BIN_DIR holds the programs of only one target"
sh scripts/setup.sh web packages
rm -rf "$out"
for name; do
	case $name in
	amd64) pack_linux amd64 x86_64 ;;
	arm64) pack_linux arm64 aarch64 ;;
	macos) pack_macos ;;
	esac
done
ls "$out"/*
