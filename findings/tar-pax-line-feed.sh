#!/bin/sh
# Rust crate tar 0.4.46: the reader splits an extended header at line feeds and not by the lengths of its records. So it cannot read an
# extended attribute whose value has the byte 10, although its own writer and Python's tarfile handle that value.
#
# Observed: `pax_extensions` yields "malformed pax extension" for the value "a\nb". Python reads the same archive.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cargo init --quiet --vcs none --name finding
echo 'tar = { version = "=0.4.46", default-features = false }' >>Cargo.toml
cat >src/main.rs <<'END'
fn main() -> std::io::Result<()> {
    let mut builder = tar::Builder::new(Vec::new());
    builder.append_pax_extensions([("SCHILY.xattr.user.note", &b"a\nb"[..])])?;
    let mut header = tar::Header::new_ustar();
    header.set_size(0);
    builder.append_data(&mut header, "file", std::io::empty())?;
    let bytes = builder.into_inner()?;
    std::fs::write("note.tar", &bytes)?;
    let mut archive = tar::Archive::new(&bytes[..]);
    let mut entry = archive.entries()?.next().unwrap()?;
    let error = entry.pax_extensions()?.unwrap().next().unwrap().err().unwrap();
    println!("{error}");
    assert_eq!(error.to_string(), "malformed pax extension");
    Ok(())
}
END
cargo run --quiet --target-dir target
python3 -c 'import tarfile; assert tarfile.open("note.tar").next().pax_headers == {"SCHILY.xattr.user.note": "a\nb"}'
