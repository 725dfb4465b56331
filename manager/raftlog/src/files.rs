//! File operations that are durable when they return.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use swarm_files::ignore_not_found;

/// Subdirectories of the state directory.
pub(crate) const LOG_DIR: &str = "log";
pub(crate) const SNAPSHOT_DIR: &str = "snapshots";

/// Only the daemon's user may read the state directory.
pub(crate) const PRIVATE_DIR_MODE: u32 = 0o700;
pub(crate) const PRIVATE_FILE_MODE: u32 = 0o600;

/// An operation on a file or a directory failed.
#[derive(Debug, thiserror::Error)]
#[error("could not {action} {path}")]
pub struct FileError {
    pub action: &'static str,
    pub path: PathBuf,
    #[source]
    pub source: io::Error,
}

/// Adds the operation and the path to an I/O error.
pub(crate) fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FileError {
    let path = path.to_path_buf();
    move |source| FileError { action, path, source }
}

/// Makes the entries of a directory (creations, renames, removals) durable.
pub(crate) fn sync_dir(dir: &Path) -> Result<(), FileError> {
    swarm_files::sync_dir(dir).map_err(failed("sync directory", dir))
}

/// Durably creates a private directory and its parents, unless they exist.
pub(crate) fn ensure_dir(dir: &Path) -> Result<(), FileError> {
    if dir.is_dir() {
        return Ok(());
    }

    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
    if let Some(parent) = parent {
        ensure_dir(parent)?;
    }

    match DirBuilder::new().mode(PRIVATE_DIR_MODE).create(dir) {
        // Another thread or process created the directory concurrently.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && dir.is_dir() => {}
        made => made.map_err(failed("create directory", dir))?,
    }

    parent.map_or(Ok(()), sync_dir)
}

/// Drops the clean pages of a file from the page cache, so that the next read comes from the disk.
/// Ignores a missing file.
///
/// After a failed write-back Linux keeps the pages and marks them clean. Reads then return data
/// that is not on the disk, and the next sync writes nothing.
pub(crate) fn drop_page_cache(path: &Path) -> Result<(), FileError> {
    let Some(file) = ignore_not_found(File::open(path)).map_err(failed("open", path))? else {
        return Ok(());
    };

    let advised = posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
    advised.map_err(|errno| failed("drop the page cache of", path)(errno.into()))
}

/// Creates a private file for writing, or truncates an existing one.
pub(crate) fn create_private(path: &Path) -> Result<File, FileError> {
    OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(true)
        .mode(PRIVATE_FILE_MODE)
        .open(path)
        .map_err(failed("create", path))
}

/// Fails unless `bytes` more fit on the disk. Writes and removes a probe file, because `statvfs`
/// ignores quotas.
pub(crate) fn require_free_space(dir: &Path, bytes: usize) -> Result<(), FileError> {
    let path = dir.join("space-probe.tmp");
    let mut file = create_private(&path)?;
    let written = file
        .write_all(&vec![0; bytes])
        .and_then(|()| file.sync_all())
        .map_err(failed("allocate disk space for", &path));

    std::fs::remove_file(&path).map_err(failed("remove", &path))?;
    written
}

/// Renames a finished and synced file to its final name, durably.
pub(crate) fn publish(temporary: &Path, path: &Path) -> Result<(), FileError> {
    swarm_files::rename_durably(temporary, path).map_err(failed("rename to", path))
}
