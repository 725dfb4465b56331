#!/bin/sh
# With `lto = "off"` and no debug info, Cargo 1.100 compiles a build dependency again when another target of the same workspace is selected.
#
# Observed: `a` needs itoa for its build script, and `b` at run time. Both builds select the whole workspace, so the features are equal.
# After `--bin a`, `--bins` still compiles itoa and `a` again. With the default `lto = false` it compiles only `b`.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
unset CARGO_TARGET_DIR
cargo --version | grep '^cargo 1\.100\.'

printf '[workspace]\nresolver = "3"\nmembers = ["a", "b"]\n[profile.dev]\ndebug = false\nlto = "off"\n' >Cargo.toml
for package in a:build-dependencies b:dependencies; do
	name=${package%:*}
	mkdir -p "$name/src"
	printf '[package]\nname = "%s"\nedition = "2024"\n[%s]\nitoa = "=1.0.15"\n' "$name" "${package#*:}" >"$name/Cargo.toml"
	echo 'fn main() {}' >"$name/src/main.rs"
done
echo 'fn main() {}' >a/build.rs

list_second_build() {
	rm -rf target
	cargo build --quiet --workspace --bin a
	cargo build --workspace --bins 2>&1 | awk '/Compiling/ { print $2 }' | sort | paste -s -d ' '
}

list_second_build >observed
sed -i '/^lto/d' Cargo.toml
list_second_build >>observed
diff - observed <<'END'
a b itoa
b
END
cat observed
