//! Corrects the line of a container's own host name in its `/etc/hosts`.
//!
//! For example, a task has the address 10.0.1.3. dockerd 28 writes an address that a remote driver
//! has chosen as `::ffff:10.0.1.3`. `gethostbyname` of musl then fails for the container's own
//! name, and so does `ping`. No call of the driver names the container, so the address identifies
//! its file.

use std::{io, net::Ipv4Addr, os::unix::fs::FileExt as _, path::Path};
use swarm_files::beneath::{Directory, LinkPolicy};

const HOSTS_FILE: &str = "hosts";
/// Holds thousands of `extra_hosts`. A container can enlarge its file, which is then skipped.
const HOSTS_BYTES_MAX: u64 = 256 * 1024;

/// Replaces the IPv4-mapped form of `address` with the plain one. Blocks.
pub(super) fn unmap_address(engine_root: &Path, address: Ipv4Addr) -> io::Result<()> {
    let containers = match Directory::open(&engine_root.join("containers"), LinkPolicy::All) {
        Ok(containers) => containers,
        // The engine runs in another mount namespace.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };

    // The container mounts the file itself, and dockerd may append to it. So the file keeps its
    // inode and its length.
    let mapped = address.to_ipv6_mapped().to_string();
    let width = mapped.len();
    let plain = format!("{address:<width$}");

    for id in containers.names()? {
        // Another container may be removed meanwhile, and has no file before its first start.
        let Ok(container) = containers.child(id?) else { continue };
        let Ok(content) = container.read_file(HOSTS_FILE, HOSTS_BYTES_MAX) else { continue };

        for offset in find_lines(&content, &mapped) {
            container.ensure_file(HOSTS_FILE)?.write_all_at(plain.as_bytes(), offset)?;
        }
    }
    Ok(())
}

/// Returns the offsets of the lines that dockerd has written for `address`.
fn find_lines(content: &[u8], address: &str) -> Vec<u64> {
    let prefix = format!("{address}\t");

    let mut offsets = Vec::new();
    let mut offset = 0;
    for line in content.split_inclusive(|byte| *byte == b'\n') {
        if line.starts_with(prefix.as_bytes()) {
            offsets.push(offset);
        }
        offset += line.len() as u64;
    }
    offsets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_line_of_the_address_changes() {
        let root = tempfile::tempdir().unwrap();
        let engine = Directory::open(root.path(), LinkPolicy::All).unwrap();
        let containers = engine.create_child("containers", 0o700).unwrap();
        containers.create_child("never-started", 0o700).unwrap();
        let web = containers.create_child("web", 0o700).unwrap();
        let written = "127.0.0.1\tlocalhost\n::ffff:10.0.1.3\tweb\n::ffff:10.0.1.30\tweb\n";
        web.replace_file(HOSTS_FILE, written.as_bytes()).unwrap();

        unmap_address(root.path(), Ipv4Addr::new(10, 0, 1, 3)).unwrap();

        let corrected = "127.0.0.1\tlocalhost\n10.0.1.3       \tweb\n::ffff:10.0.1.30\tweb\n";
        assert_eq!(web.read_file(HOSTS_FILE, HOSTS_BYTES_MAX).unwrap(), corrected.as_bytes());
    }
}
