//! Opens the directories that the engine keeps for a volume.
//!
//! The mountpoint `/var/lib/docker/volumes/db/_data` has the files of the containers, and its
//! parent has our marker and our receipt. The engine follows each link in that path itself, such as
//! one to another disk, so these functions do too.

use std::{ffi::OsStr, io, path::Path};
use swarm_files::{
    Record,
    beneath::{Directory, LinkPolicy},
    ignore_not_found,
};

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
pub(super) fn read_beside<T>(
    record: &Record<T>,
    mountpoint: &Path,
    name: &str,
) -> io::Result<Option<T>> {
    if mountpoint.file_name().is_none() {
        return Ok(None);
    }

    match ignore_not_found(open_parent(mountpoint))? {
        Some((parent, _)) => record.load_in(&parent, name),
        None => Ok(None),
    }
}

/// Keeps the kind, by which a caller recognizes a missing directory.
fn explain_failure(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("the agent cannot open {}: {error}", path.display()))
}
