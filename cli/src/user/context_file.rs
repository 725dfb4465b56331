//! Writes the archive that `docker context import` reads.

use serde_json::json;
use std::io::{self, IsTerminal as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use swarm_types::access::IssuedCredential;
use tempfile::NamedTempFile;

/// More than an archive needs.
const RESERVED_BYTES: usize = 16 << 10;

pub(super) enum ContextFile {
    Stdout,
    /// The partial file has mode 0600. An existing file stays until the new one is complete.
    Disk {
        partial: NamedTempFile,
        path: PathBuf,
    },
}

impl ContextFile {
    /// Proves that `target` can take an archive, because the manager sends a credential only once.
    pub(super) fn reserve(target: &str) -> io::Result<Self> {
        if target == "-" {
            return if io::stdout().is_terminal() { Err(io::Error::other("standard output is a terminal")) } else { Ok(Self::Stdout) };
        }
        let path = std::path::absolute(target)?;
        match path.symlink_metadata() {
            // Shows whether the user may change the file.
            Ok(metadata) if metadata.is_file() => drop(std::fs::File::options().append(true).open(&path)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound && !target.ends_with('/') => {}
            Err(error) => return Err(error),
            // The rename would replace a device or a link such as `/dev/stdout`.
            Ok(_) => return Err(io::Error::other("not a regular file")),
        }
        let mut partial = NamedTempFile::new_in(path.parent().unwrap_or(Path::new("/")))?;
        partial.write_all(&[0; RESERVED_BYTES])?;
        partial.rewind()?;
        Ok(Self::Disk { partial, path })
    }

    /// `address` is the `host:port` of the API port. The archive of a token has no secret.
    pub(super) fn write(self, issued: &IssuedCredential, address: &str) -> io::Result<()> {
        let archive = build_archive(issued, address)?;
        let Self::Disk { mut partial, path } = self else {
            return io::stdout().write_all(&archive).and_then(|()| io::stdout().flush());
        };
        partial.write_all(&archive)?;
        partial.as_file().set_len(archive.len() as u64)?;
        partial.as_file().sync_all()?;
        partial.persist(path)?;
        Ok(())
    }
}

fn build_archive(issued: &IssuedCredential, address: &str) -> io::Result<Vec<u8>> {
    let metadata = json!({
        "Name": issued.user.name,
        "Metadata": {"Description": format!("Swarm user {}", issued.user.name)},
        "Endpoints": {"docker": {"Host": format!("tcp://{address}"), "SkipTLSVerify": false}},
    });
    let files = [
        ("meta.json", &metadata.to_string()),
        ("tls/docker/ca.pem", &issued.ca_certificate),
        ("tls/docker/cert.pem", &issued.certificate),
        ("tls/docker/key.pem", &issued.key),
    ];
    let mut archive = tar::Builder::new(Vec::new());
    for (name, text) in files.into_iter().filter(|(_, text)| !text.is_empty()) {
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(tar::EntryType::Regular);
        header.set_mode(0o600);
        header.set_size(text.len() as u64);
        archive.append_data(&mut header, name, text.as_bytes())?;
    }
    archive.into_inner()
}
