//! Reads and creates the file with the key of the cluster's backups.

use crate::error::{CliError, CliResult};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use swarm_types::backup::BackupKey;

pub(crate) fn read_key(path: &str) -> CliResult<BackupKey> {
    let text = fs::read_to_string(path).map_err(|error| format!("could not read the key file {path}: {error}"))?;
    BackupKey::parse(&text).map_err(|error| CliError::new(format!("{path} is not a key file: {error}")))
}

/// Writes a random key durably, unless the path exists. Returns whether it has.
pub(super) fn ensure_key_file(path: &str) -> CliResult<bool> {
    let describe = |error| CliError::new(format!("could not write the key file {path}: {error}"));
    let mut file = match OpenOptions::new().write(true).create_new(true).mode(0o600).open(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(false),
        opened => opened.map_err(describe)?,
    };
    if let Err(error) = write_random_key(&mut file, Path::new(path)) {
        // A second attempt would take a part of a key for the whole.
        fs::remove_file(path).map_err(describe)?;
        return Err(describe(error));
    }
    Ok(true)
}

fn write_random_key(file: &mut File, path: &Path) -> io::Result<()> {
    let mut random = [0; 32];
    File::open("/dev/urandom")?.read_exact(&mut random)?;
    writeln!(file, "{}", BackupKey::from_random(random).as_str())?;
    file.sync_all()?;
    File::open(path.with_file_name("."))?.sync_all()
}
