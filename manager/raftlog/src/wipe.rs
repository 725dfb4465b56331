//! Deletes the state of a member, or moves it aside.

use std::path::{Path, PathBuf};

use swarm_files::ignore_not_found;

use crate::files::{self, FileError, LOG_DIR, SNAPSHOT_DIR};
use crate::keys::{self, KeysError};
use crate::sled_backend::mark_path;

/// Deletes the state in `dir` and its data key, even if they are damaged. The log must be closed.
/// Idempotent; blocks on the disk.
///
/// Without the key, the remains in the free blocks of the disk are unreadable.
/// This deletes the vote, so the member must not reuse its Raft id.
pub fn wipe(dir: &Path) -> Result<(), FileError> {
    if !dir.is_dir() {
        return Ok(());
    }

    // The key is deleted first, so that an interrupted wipe leaves nothing readable.
    remove_file(&dir.join(keys::FILE_NAME))?;
    for name in [LOG_DIR, SNAPSHOT_DIR] {
        discard(dir, name)?;
    }

    // The mark is deleted after the database. A crash in between leaves a mark that reveals the
    // loss.
    remove_file(&mark_path(&dir.join(LOG_DIR)))?;
    files::sync_dir(dir)
}

/// Moves log, mark and snapshots into the subdirectory `aside` for later inspection. Moves the key
/// file only if it is malformed. The log must be closed. Blocks on the disk.
///
/// The call may be repeated until it succeeds, provided that the member was not started in between.
pub fn set_aside(dir: &Path, aside: &str) -> Result<(), FileError> {
    let to = dir.join(aside);
    files::ensure_dir(&to)?;

    let mut names = vec![LOG_DIR.to_owned(), SNAPSHOT_DIR.to_owned()];
    names.extend(mark_path(Path::new(LOG_DIR)).to_str().map(str::to_owned));

    let is_malformed = keys::is_malformed(dir).map_err(|error| match error {
        KeysError::File(error) => error,
        other => FileError {
            action: "check",
            path: dir.join(keys::FILE_NAME),
            source: std::io::Error::other(other),
        },
    })?;
    if is_malformed {
        names.push(keys::FILE_NAME.to_owned());
    }

    for name in names {
        let from = dir.join(&name);
        ignore_not_found(std::fs::rename(&from, to.join(&name)))
            .map_err(files::failed("set aside", &from))?;
    }

    files::sync_dir(&to)?;
    files::sync_dir(dir)
}

/// Finishes a wipe that a crash interrupted.
pub(crate) fn remove_discarded(dir: &Path, name: &str) -> Result<(), FileError> {
    let discarded = discarded(dir, name);
    ignore_not_found(std::fs::remove_dir_all(&discarded))
        .map(drop)
        .map_err(files::failed("remove", &discarded))
}

/// Renames a directory before removing it, so that a partly deleted database is never opened.
fn discard(dir: &Path, name: &str) -> Result<(), FileError> {
    remove_discarded(dir, name)?;

    let path = dir.join(name);
    let discarded = discarded(dir, name);
    ignore_not_found(std::fs::rename(&path, &discarded))
        .map_err(files::failed("set aside", &path))?;
    files::sync_dir(dir)?;

    remove_discarded(dir, name)?;
    files::sync_dir(dir)
}

fn discarded(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{name}.discarded"))
}

fn remove_file(path: &Path) -> Result<(), FileError> {
    swarm_files::remove_file(path).map_err(files::failed("remove", path))
}
