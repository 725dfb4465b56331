//! Reads and creates the file with the key of the cluster's backups.

use crate::error::{CliError, CliResult};
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::Path;
use swarm_files::beneath::{Directory, LinkPolicy, open_input, read_input_text};
use swarm_types::backups::BackupKey;

pub(crate) fn read_key(path: &str) -> CliResult<BackupKey> {
    let text = read_input_text(path)
        .map_err(|error| format!("could not read the key file {path}: {error}"))?;
    BackupKey::parse(&text)
        .map_err(|error| CliError::new(format!("{path} is not a key file: {error}")))
}

/// Writes a random key durably, unless the path exists. Returns whether it has.
pub(super) fn ensure_key_file(path: &str) -> CliResult<bool> {
    let describe = |error| CliError::new(format!("could not write the key file {path}: {error}"));
    let (directory, name) =
        Directory::open_parent(Path::new(path), LinkPolicy::Protected).map_err(describe)?;
    let mut file = match directory.create_file(name, 0o600) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(false),
        opened => opened.map_err(describe)?,
    };

    if let Err(error) = write_random_key(&mut file, &directory) {
        // A second attempt would take a part of a key for the whole.
        directory.remove_file(name).map_err(describe)?;
        return Err(describe(error));
    }
    Ok(true)
}

fn write_random_key(file: &mut File, directory: &Directory) -> io::Result<()> {
    let mut random = [0; 32];
    open_input("/dev/urandom")?.read_exact(&mut random)?;

    writeln!(file, "{}", BackupKey::from_random(random).as_str())?;
    file.sync_all()?;
    directory.sync()
}
