//! Opens the directories that the engine keeps for a volume.
//!
//! The mountpoint `/var/lib/docker/volumes/db/_data` has the files of the containers, and its
//! parent has our marker and our receipt. The engine follows each link in that path itself, such as
//! one to another disk, so these functions do too.

use std::{ffi::OsStr, io, path::Path};
use swarm_files::{
    beneath::{Directory, LinkPolicy},
    ignore_not_found,
};

/// Far more than a marker, a receipt or the record of a restore needs.
const RECORD_BYTES_MAX: u64 = 16 << 20;

/// Opens the directory with the files of a volume.
pub(super) fn open_data(mountpoint: &Path) -> io::Result<Directory> {
    Directory::open(mountpoint, LinkPolicy::All)
        .map_err(|error| explain_failure(mountpoint, &error))
}

/// Opens the parent of the mountpoint, and returns the name of the data in it.
pub(super) fn open_parent(mountpoint: &Path) -> io::Result<(Directory, &OsStr)> {
    Directory::open_parent(mountpoint, LinkPolicy::All)
        .map_err(|error| explain_failure(mountpoint, &error))
}

/// Reads a file beside the data. Returns `None` if the file or the volume is missing.
pub(super) fn read_beside(mountpoint: &Path, name: &str) -> io::Result<Option<Vec<u8>>> {
    if mountpoint.file_name().is_none() {
        return Ok(None);
    }

    match ignore_not_found(open_parent(mountpoint))? {
        Some((parent, _)) => read_record(&parent, name),
        None => Ok(None),
    }
}

/// Returns `None` if the file is missing.
pub(super) fn read_record(directory: &Directory, name: &str) -> io::Result<Option<Vec<u8>>> {
    ignore_not_found(directory.read_file(name, RECORD_BYTES_MAX))
}

/// Keeps the kind, by which a caller recognizes a missing directory.
fn explain_failure(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("the agent cannot open {}: {error}", path.display()))
}
