//! Builds a new tree from entries that an archive or another node supplies.

use super::{
    entry::{Entry, Kind, set_times, times_of},
    inode::Inode,
    walk::DEPTH_MAX,
};
use crate::error::{Result, refused};
use rustix::fs::{CWD, FileType, Mode};
use std::{
    ffi::OsStr,
    fs::{self, Permissions},
    os::unix::{
        ffi::OsStrExt as _,
        fs::{PermissionsExt as _, symlink},
    },
    path::Path,
};
use swarm_files::ignore_not_found;

/// A copy fails before it leaves less than this, or a twentieth of a small disk, to the tasks and the manager of the node.
const RESERVED_BYTES: u64 = 512 << 20;

pub struct TreeBuilder<'a> {
    root: &'a Path,
}

impl<'a> TreeBuilder<'a> {
    /// Removes an earlier tree at `root`.
    pub fn create(root: &'a Path) -> Result<Self> {
        ignore_not_found(fs::remove_dir_all(root))?;
        create_dir(root)?;
        Ok(Self { root })
    }

    /// Calls `create_file` with the unused path of a regular file. An entry replaces an earlier one, unless that is a directory.
    pub fn add(&self, entry: &Entry, create_file: impl FnOnce(&Path) -> Result) -> Result {
        let special = |path: &Path, kind, device| Ok(rustix::fs::mknodat(CWD, path, kind, Mode::empty(), device)?);
        let inode = self.insert(&entry.path, entry.kind == Kind::Directory, |path| match &entry.kind {
            Kind::Directory => create_dir(path),
            Kind::File => create_file(path),
            Kind::Symlink(target) => Ok(symlink(OsStr::from_bytes(target), path)?),
            Kind::Fifo => special(path, FileType::Fifo, 0),
            Kind::Socket => special(path, FileType::Socket, 0),
            Kind::CharacterDevice(device) => special(path, FileType::CharacterDevice, *device),
            Kind::BlockDevice(device) => special(path, FileType::BlockDevice, *device),
        });
        inode.and_then(|inode| entry.attributes.apply(&inode)).map_err(|error| error.at(&entry.path))
    }

    pub fn add_hard_link(&self, path: &[u8], original: &[u8]) -> Result {
        let link = |new: &Path| {
            let (parent, name) = self.ensure_parent(original)?;
            Ok(fs::hard_link(parent.child_path(name)?, new)?)
        };
        self.insert(path, false, link).map(drop).map_err(|error| error.at(path))
    }

    fn insert(&self, path: &[u8], is_directory: bool, create: impl FnOnce(&Path) -> Result) -> Result<Inode> {
        require_space(self.root)?;
        let (parent, name) = self.ensure_parent(path)?;
        match ignore_not_found(parent.child(name))? {
            Some(existing) if is_directory && existing.metadata.is_dir() => return Ok(existing),
            Some(_) => fs::remove_file(parent.child_path(name)?)?,
            None => {}
        }
        create_child(&parent, name, create)
    }

    fn ensure_parent<'p>(&self, path: &'p [u8]) -> Result<(Inode, &'p [u8])> {
        let mut names = path.split(|byte| *byte == b'/').filter(|name| !matches!(*name, b"" | b"."));
        if names.clone().count() > DEPTH_MAX {
            return Err(refused(format!("the path has more than {DEPTH_MAX} levels")));
        }
        let last = names.next_back().unwrap_or(b".");
        let mut parent = Inode::root(self.root)?;
        for name in names {
            parent = match ignore_not_found(parent.child(name))? {
                Some(child) => child,
                None => create_child(&parent, name, create_dir)?,
            };
        }
        Ok((parent, last))
    }
}

/// Keeps the times of the parent, so that entries may come in any order.
fn create_child(parent: &Inode, name: &[u8], create: impl FnOnce(&Path) -> Result) -> Result<Inode> {
    create(&parent.child_path(name)?)?;
    set_times(parent, times_of(&parent.metadata))?;
    Ok(parent.child(name)?)
}

fn create_dir(path: &Path) -> Result {
    fs::create_dir(path)?;
    Ok(fs::set_permissions(path, Permissions::from_mode(0o755))?)
}

pub fn require_space(path: &Path) -> Result {
    let disk = rustix::fs::statvfs(path)?;
    let is_full = disk.f_bavail.saturating_mul(disk.f_frsize) < RESERVED_BYTES && disk.f_bavail < disk.f_blocks / 20;
    if is_full || disk.f_favail < disk.f_files / 100 { Err(refused("the disk is nearly full")) } else { Ok(()) }
}

/// Returns how much a copy may write before [`require_space`] fails.
pub(crate) fn usable_bytes(path: &Path) -> Result<u64> {
    let disk = rustix::fs::statvfs(path)?;
    let reserved = RESERVED_BYTES.min((disk.f_blocks / 20).saturating_mul(disk.f_frsize));
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(reserved))
}
