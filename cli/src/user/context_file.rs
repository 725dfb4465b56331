//! Writes the archive that `docker context import` reads.

use nix::unistd::{AccessFlags, access};
use serde_json::json;
use std::io::{self, IsTerminal as _, Seek as _, Write as _};
use std::path::Path;
use swarm_files::beneath::OutputFile;
use swarm_types::access::IssuedCredential;

/// More than an archive needs.
const RESERVED_BYTES: usize = 16 << 10;

pub(super) enum ContextFile {
    Stdout,
    Disk(OutputFile),
}

impl ContextFile {
    /// Proves that `target` can take an archive, because the manager sends a credential only once.
    pub(super) fn reserve(target: &str) -> io::Result<Self> {
        if target == "-" {
            return if io::stdout().is_terminal() {
                Err(io::Error::other("standard output is a terminal"))
            } else {
                Ok(Self::Stdout)
            };
        }

        let output = OutputFile::create(Path::new(target))?;
        // The rename would also replace a file that the user may not change.
        swarm_files::ignore_not_found(access(target, AccessFlags::W_OK).map_err(io::Error::from))?;

        output.file().write_all(&[0; RESERVED_BYTES])?;
        output.file().rewind()?;
        Ok(Self::Disk(output))
    }

    /// `address` is the `host:port` of the API port. The archive of a token has no secret.
    pub(super) fn write(self, issued: &IssuedCredential, address: &str) -> io::Result<()> {
        let archive = build_archive(issued, address)?;
        let Self::Disk(output) = self else {
            return io::stdout().write_all(&archive).and_then(|()| io::stdout().flush());
        };

        output.file().write_all(&archive)?;
        output.file().set_len(archive.len() as u64)?;
        output.finish()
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
