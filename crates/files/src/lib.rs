//! Works on files. All functions block on the disk.
//!
//! For example, [`Record::save`] writes the new content of `node.json` to `.node.json.new`, and
//! renames that file. A reader finds the old or the new content, and never a part. Each small
//! state file is such a [`Record`], and [`declare_record!`] adds one.
//!
//! [`beneath`] works below descriptors, and serves every place that another party can write. The
//! functions here take paths, so they suit only a private directory such as the state directory.
//!
//! The temporary file has a fixed name ([`temp_path`]). With random names each crash would leave
//! another file, which may hold a key that the operator has since encrypted or deleted.
//!
//! # Where to look
//!
//! - A `Directory` (`beneath/directory.rs`) is an open descriptor, and its methods take single
//!   names.
//! - `beneath/resolve.rs` alone turns a path into a descriptor. Its `LinkPolicy` decides which
//!   symbolic links to follow.
//! - `clippy-for-users.toml` forbids the calls that take a path in the agent, `swarm-backup`, the
//!   CLI and `crates/volumes`. Each exception says why no other party can write there.

pub mod beneath;
mod record;

pub use record::{EncodedRecord, Format, OnDamage, Record, damaged};

use std::{
    ffi::OsString,
    fs::{self, File, Permissions},
    io::{self, ErrorKind, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

/// The permissions of a new file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileMode {
    /// 0600, regardless of the umask.
    Private,
    /// 0644, regardless of the umask.
    Public,
    /// 0666 without the bits of the umask, as [`File::create`] sets them.
    Umask,
}

/// What a power failure may do to a replaced file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// The content and the name are on the disk when the call returns.
    Synced,
    /// A power failure may undo the replacement or leave a damaged file.
    Unsynced,
}

/// Creates or replaces a file, so that a reader finds either the old or the new content. The
/// directory must exist. Calls for the same path must not overlap.
///
/// # Errors
/// After an error the file has the old or the new content. The temporary file is removed, so it
/// does not occupy a full disk.
fn replace_file(
    path: &Path,
    content: &[u8],
    mode: FileMode,
    durability: Durability,
) -> io::Result<()> {
    let permissions = Permissions::from_mode(match mode {
        FileMode::Private => 0o600,
        FileMode::Public => 0o644,
        FileMode::Umask => 0o666,
    });

    // The file of an interrupted call may have another mode.
    remove_temp_file(path)?;
    let temp_file = tempfile::Builder::new()
        .prefix(&temp_name(path))
        .rand_bytes(0)
        .permissions(permissions.clone())
        .tempfile_in(directory_of(path))?;

    let mut file = temp_file.as_file();
    if mode != FileMode::Umask {
        file.set_permissions(permissions)?;
    }
    file.write_all(content)?;
    if durability == Durability::Synced {
        file.sync_all()?;
    }

    temp_file.persist(path)?;
    if durability == Durability::Synced { sync_dir(directory_of(path)) } else { Ok(()) }
}

/// Removes the temporary file of an interrupted [`Record::save`], if there is one.
pub fn remove_temp_file(path: &Path) -> io::Result<()> {
    remove_if_exists(&temp_path(path))
}

/// Removes a file and its temporary file, if they exist. [`sync_dir`] makes the removal durable.
pub fn remove_file(path: &Path) -> io::Result<()> {
    remove_if_exists(path)?;
    remove_temp_file(path)
}

/// Renames a synced file or directory, and syncs the directory of its new name.
pub fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_dir(directory_of(to))
}

/// Makes the creations, renames and removals in a directory durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Returns where [`Record::save`] prepares the content of `path`: `.NAME.new` in the same
/// directory.
#[must_use]
pub fn temp_path(path: &Path) -> PathBuf {
    path.with_file_name(temp_name(path))
}

fn temp_name(path: &Path) -> OsString {
    [".".as_ref(), path.file_name().unwrap_or_default(), ".new".as_ref()].into_iter().collect()
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Removes a file. A missing file is not an error.
pub fn remove_if_exists(path: &Path) -> io::Result<()> {
    ignore_not_found(fs::remove_file(path)).map(drop)
}

/// Turns the error of a missing file into `None`.
pub fn ignore_not_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode_of(path: &Path) -> u32 {
        path.metadata().unwrap().permissions().mode() & 0o777
    }

    fn names_in(dir: &Path) -> Vec<OsString> {
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name()).collect()
    }

    #[test]
    fn a_replacement_inherits_nothing_from_the_old_file_or_from_an_interrupted_call() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.json");
        File::create(&path).unwrap();
        for (mode, bits) in [
            (FileMode::Umask, mode_of(&path)),
            (FileMode::Private, 0o600),
            (FileMode::Public, 0o644),
        ] {
            for durability in [Durability::Synced, Durability::Unsynced] {
                fs::write(
                    dir.path().join(".a.json.new"),
                    "the longer content of an interrupted call",
                )
                .unwrap();
                fs::set_permissions(temp_path(&path), Permissions::from_mode(0o477)).unwrap();
                let content = format!("{mode:?} {durability:?}");
                replace_file(&path, content.as_bytes(), mode, durability).unwrap();
                assert_eq!(fs::read_to_string(&path).unwrap(), content);
                assert_eq!(mode_of(&path), bits, "{content}");
                assert_eq!(names_in(dir.path()), ["a.json"]);
            }
        }
    }

    #[test]
    fn a_failed_replacement_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("directory");
        fs::create_dir(&path).unwrap();
        assert_eq!(
            replace_file(&path, b"x", FileMode::Private, Durability::Synced).unwrap_err().kind(),
            ErrorKind::IsADirectory
        );
        assert_eq!(names_in(dir.path()), ["directory"]);
        let orphan = dir.path().join("missing/file");
        assert_eq!(
            replace_file(&orphan, b"x", FileMode::Private, Durability::Synced).unwrap_err().kind(),
            ErrorKind::NotFound
        );
    }

    #[test]
    fn a_removal_includes_the_temporary_file_and_may_be_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        fs::write(&path, "old").unwrap();
        fs::write(temp_path(&path), "new").unwrap();
        for _ in 0..2 {
            remove_file(&path).unwrap();
            assert!(names_in(dir.path()).is_empty());
        }
    }
}
