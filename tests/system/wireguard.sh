#!/bin/sh
# Runs the tests of encrypted networks on Debian 12's kernel in QEMU, because the local kernel may lack WireGuard. Tests kernel
# WireGuard on both sides, and against userspace WireGuard. Takes minutes, because the CPU is emulated.
set -eu
cd "$(dirname "$0")/../.."

. scripts/lib/build.sh
. scripts/lib/debian.sh
sh scripts/setup.sh hosts emulator
PATH=$PATH:/usr/sbin

program=$(build_test agent/dataplane it)

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
trap 'exit 1' HUP INT TERM
root=$dir/root

# The cloud kernel is the smallest. The metapackage only depends on the current version.
select_release bookworm
image=$(release_apt --simulate install linux-image-cloud-amd64 | sed -n 's/^Inst \(linux-image-[0-9][^ ]*\) .*/\1/p')
(cd "$dir" && release_apt download "$image")
dpkg-deb --extract "$dir/$image"_*.deb "$dir/image"
version=${image#linux-image-}

mkdir -p "$root/bin" "$root/sbin" "$root/proc" "$root/sys" "$root/dev" "$root/run" "$root/tmp" "$root/etc"
modules=lib/modules/$version
for part in net drivers/net lib crypto arch/x86/crypto; do
	mkdir -p "$root/$modules/kernel/$part"
	cp -r "$dir/image/$modules/kernel/$part/." "$root/$modules/kernel/$part/"
done
cp "$dir/image/$modules"/modules.* "$root/$modules/"
busybox depmod -b "$root" "$version"

# Copies a binary and its shared libraries.
copy_binary() {
	cp -L "$1" "$root/bin/$2"
	ldd "$1" | sed -n 's/.*[[:space:]]\(\/[^ ]*\) (0x.*/\1/p' | while read -r library; do
		mkdir -p "$root$(dirname "$library")"
		cp -nL "$library" "$root$library"
	done
}
copy_binary "$program" encrypted
copy_binary "$(command -v ip)" ip
copy_binary "$(command -v nft)" nft
cp "$(command -v busybox)" "$root/bin/busybox"

# The kernel calls this to load a module. A test can hide WireGuard with /run/no-wireguard.
cat >"$root/sbin/modprobe" <<'END'
#!/bin/busybox sh
case $* in
*wireguard*) [ ! -e /run/no-wireguard ] || exit 1 ;;
esac
exec /bin/busybox modprobe "$@"
END

cat >"$root/init" <<END
#!/bin/busybox sh
export PATH=/bin:/sbin RUST_BACKTRACE=0
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs dev /dev
mount -t tmpfs run /run
mount -t tmpfs tmp /tmp
ip link set lo up
# Preloading is faster: the kernel would request each module separately, and a missing one repeatedly.
busybox modprobe -a tun veth vxlan nf_conntrack_netlink nft_chain_nat nft_numgen nft_masq nft_ct
echo "kernel \$(uname -r)"
# The mixed test runs first, before WireGuard is loaded.
encrypted --ignored --nocapture the_kernel_and_a_process 2>&1 &&
	encrypted --ignored --test-threads 1 --nocapture --skip the_kernel_and_a_process --skip throughput encrypted:: 2>&1
echo "status \$?"
poweroff -f
END
chmod +x "$root/init" "$root/sbin/modprobe"
(cd "$root" && find . | busybox cpio -o -H newc 2>/dev/null) | gzip -1 >"$dir/initrd"

qemu-system-x86_64 -accel tcg,thread=multi -smp 2 -m 1024 -nographic -no-reboot \
	-kernel "$dir/image/boot/vmlinuz-$version" -initrd "$dir/initrd" -append "console=ttyS0 quiet panic=-1" </dev/null | tee "$dir/log"
grep -q '^status 0' "$dir/log"
