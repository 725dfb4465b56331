//! Stores objects as files.
//!
//! The target may be a share that other hosts write, or the folder of a user. A link
//! `volumes -> /etc` in it must not make the leader write or delete there, so no access follows a
//! link below the root.

use super::objects::{Store, check_object_bytes, check_object_count};
use crate::error::{Result, refused};
use bytes::Bytes;
use std::{
    ffi::OsStr,
    io::{self, Read as _, Seek as _, SeekFrom},
    ops::Range,
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};
use swarm_files::{
    beneath::{self, DEPTH_MAX, EntryStatus, LinkPolicy},
    ignore_not_found,
};

/// Another process may still write a younger temporary file.
const PARTIAL_FILE_AGE: Duration = Duration::from_secs(3600);
const FOLDER_MODE: u32 = 0o700;
/// The backups of volumes and images leave this much free, or a tenth of a small disk. That of the
/// state goes on to the lower reserve of [`Store::require_space`].
const STATE_RESERVE_BYTES: u64 = 2 << 30;

pub(crate) struct Directory(pub(crate) PathBuf);

/// Gets the folder, the name and the status of a file.
type FileVisitor<'a> = dyn FnMut(&beneath::Directory, &OsStr, &EntryStatus) -> io::Result<()> + 'a;

impl Directory {
    fn access<T>(
        &self,
        verb: &str,
        path: &str,
        action: impl FnOnce() -> io::Result<T>,
    ) -> Result<T> {
        action().map_err(|error| {
            refused(format!("could not {verb} {}: {error}", self.0.join(path).display()))
        })
    }

    /// Never creates the root, which is missing if its file system is not mounted.
    fn open_root(&self) -> io::Result<beneath::Directory> {
        beneath::Directory::open(&self.0, LinkPolicy::Protected)
    }

    /// Returns `None` if the folder or the root is missing.
    fn find_folder(&self, folder: &str) -> io::Result<Option<beneath::Directory>> {
        ignore_not_found(self.open_root().and_then(|root| root.descendant(Path::new(folder))))
    }

    fn ensure_folder(&self, folder: &str) -> io::Result<beneath::Directory> {
        if let Some(existing) = self.find_folder(folder)? {
            return Ok(existing);
        }

        let mut parent = self.open_root()?;
        for name in Path::new(folder) {
            let child = parent.ensure_child(name, FOLDER_MODE)?;
            parent.sync()?;
            parent = child;
        }
        Ok(parent)
    }

    fn visit_folder(&self, folder: &str, visit: &mut FileVisitor<'_>) -> io::Result<()> {
        match self.find_folder(folder)? {
            Some(folder) => visit_files(&folder, 0, visit),
            None => Ok(()),
        }
    }
}

impl Store for Directory {
    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        let (folder, name) = split_path(path);
        self.access("read", path, || {
            let Some(folder) = self.find_folder(folder)? else { return Ok(None) };
            let Some(mut file) = ignore_not_found(folder.open_file(name))? else { return Ok(None) };

            let range = range.unwrap_or(0..file.metadata()?.len());
            let mut data = Vec::with_capacity(check_object_bytes(range.end - range.start)?);
            file.seek(SeekFrom::Start(range.start))?;
            file.take(range.end - range.start).read_to_end(&mut data)?;
            Ok(Some(data.into()))
        })
    }

    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        let mut objects = Vec::new();
        self.access("list", folder, || {
            self.visit_folder(folder, &mut |_, name, status| {
                objects.push((name.to_string_lossy().into_owned(), status.bytes));
                check_object_count(objects.len())
            })
        })?;
        Ok(objects)
    }

    fn write(&self, path: &str, data: Bytes) -> Result {
        let (folder, name) = split_path(path);
        self.access("write", path, || self.ensure_folder(folder)?.replace_file(name, &data))
    }

    fn remove(&self, path: &str) -> Result {
        let (folder, name) = split_path(path);
        self.access("remove", path, || {
            let Some(folder) = self.find_folder(folder)? else { return Ok(()) };
            match ignore_not_found(folder.remove_file(name))? {
                Some(()) => folder.sync(),
                None => Ok(()),
            }
        })
    }

    fn create_root(&self) -> Result {
        self.access("create", "", || {
            beneath::Directory::ensure(&self.0, LinkPolicy::Protected, FOLDER_MODE).map(drop)
        })
    }

    fn require_space(&self) -> Result {
        self.access("write to", "", || {
            swarm_volumes::require_space(&self.open_root()?).map_err(io::Error::other)
        })
    }

    fn require_room_for_state(&self, bytes: u64) -> Result {
        self.access("write to", "", || {
            let disk = nix::sys::statvfs::fstatvfs(self.open_root()?)?;
            let free_bytes = disk.blocks_available().saturating_mul(disk.fragment_size());
            let reserved_bytes =
                STATE_RESERVE_BYTES.min(disk.blocks().saturating_mul(disk.fragment_size()) / 10);

            // Some network file systems report no size.
            let has_size = disk.blocks() > 0;
            if has_size && free_bytes < reserved_bytes.saturating_add(bytes) {
                return Err(io::Error::other(
                    "the remaining space is reserved for the backups of the state",
                ));
            }
            Ok(())
        })
    }

    fn remove_partial_objects(&self, folder: &str) -> Result {
        self.access("clean", folder, || self.visit_folder(folder, &mut remove_if_abandoned))
    }
}

/// Returns the folder and the name of an object.
fn split_path(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

fn remove_if_abandoned(
    folder: &beneath::Directory,
    name: &OsStr,
    status: &EntryStatus,
) -> io::Result<()> {
    let is_partial =
        name.to_str().is_some_and(|name| name.starts_with('.') && name.ends_with(".new"));
    let modified_at =
        UNIX_EPOCH + Duration::from_secs(status.modified_seconds.try_into().unwrap_or(0));
    let is_old = modified_at.elapsed().is_ok_and(|age| age > PARTIAL_FILE_AGE);

    if is_partial && is_old {
        ignore_not_found(folder.remove_file(name))?;
    }
    Ok(())
}

/// Skips the files that vanish meanwhile. A link counts as a file, so its object fails to read
/// instead of seeming lost.
fn visit_files(
    folder: &beneath::Directory,
    depth: usize,
    visit: &mut FileVisitor<'_>,
) -> io::Result<()> {
    if depth > DEPTH_MAX {
        return Err(io::Error::other(format!("the folder has more than {DEPTH_MAX} levels")));
    }

    for name in folder.names()? {
        let name = name?;
        let Some(status) = folder.find(&name)? else { continue };

        if !status.is_dir() {
            visit(folder, &name, &status)?;
        } else if let Some(child) = ignore_not_found(folder.child(&name))? {
            visit_files(&child, depth + 1, visit)?;
        }
    }
    Ok(())
}
