//! Builds a new tree from entries that an archive or another node supplies.

use super::{
    entry::{apply_attributes, times_of},
    ids::{take_origins, to_host_id, to_host_ids, translate_foreign_id, translate_foreign_ids},
};
use crate::error::{Result, refused};
use std::{
    ffi::OsStr,
    fs::File,
    io,
    os::{
        fd::AsFd,
        unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    },
    path::{Path, PathBuf},
};
use swarm_engine_settings::{IdKind, IdMapping};
use swarm_files::{
    beneath::{DEPTH_MAX, Directory, FileType, Inode},
    ignore_not_found,
};
use swarm_protocol::volumes::{Entry, Kind};

/// A copy fails before it leaves less than this, or a twentieth of a small disk, to the tasks and
/// the manager of the node.
const RESERVED_BYTES: u64 = 512 << 20;
/// The mode of a directory that has no entry of its own.
const DIRECTORY_MODE: u32 = 0o755;

pub struct TreeBuilder {
    root: Directory,
    ids: IdMapping,
    is_from_operator: bool,
    is_from_container: bool,
}

impl TreeBuilder {
    /// Replaces the entry `name` with an empty tree. `parent` should be private, because the tree
    /// gets owners and set-id bits as it grows.
    pub fn create(parent: &Directory, name: impl AsRef<OsStr>) -> Result<Self> {
        parent.remove_tree(&name)?;

        let root = create_directory(parent, name.as_ref())?;
        Ok(Self {
            root,
            ids: IdMapping::default(),
            is_from_operator: false,
            is_from_container: false,
        })
    }

    /// Builds the tree for containers with this user namespace. An entry with an id beyond its
    /// ranges then fails.
    pub fn with_ids(self, ids: IdMapping) -> Result<Self> {
        let tree = Self { ids, ..self };
        tree.give_to_container_root(&tree.root)?;
        Ok(tree)
    }

    /// The operator supplies the archive, and may have packed it with `tar` on the host.
    pub(crate) fn for_import(self) -> Self {
        Self { is_from_operator: true, ..self }
    }

    /// A container writes the archive of a dump, and must not create a file of the host's root or
    /// set an attribute that needs `CAP_SYS_ADMIN`.
    pub(crate) fn for_dump(self) -> Self {
        Self { is_from_container: true, ..self }
    }

    /// Takes ids without their origins. For example, the label of a dump has the host's id for an
    /// owner outside the range of its node.
    pub(crate) fn set_owner(&self, directory: &Directory, uid: u32, gid: u32) -> Result {
        let ids = &self.ids;
        let uid = to_host_id(ids, IdKind::User, translate_foreign_id(ids, IdKind::User, uid))?;
        let gid = to_host_id(ids, IdKind::Group, translate_foreign_id(ids, IdKind::Group, gid))?;
        Ok(Inode::of_directory(directory)?.set_owner(Some(uid), Some(gid))?)
    }

    /// An archive need not have an entry for each directory.
    fn give_to_container_root(&self, directory: &Directory) -> Result {
        if self.ids.is_identity() { Ok(()) } else { self.set_owner(directory, 0, 0) }
    }

    pub(crate) fn root(&self) -> &Directory {
        &self.root
    }

    /// Calls `write_contents` with the empty file, if the entry is a regular one. An entry replaces
    /// an earlier one, unless that is a directory.
    pub fn add(&self, entry: &Entry, write_contents: impl FnOnce(&File) -> Result) -> Result {
        self.add_with(entry, |parent, name| match &entry.kind {
            Kind::Directory => Ok(Inode::of_directory(&create_directory(parent, name)?)?),
            Kind::File => {
                let file = parent.create_file(name, 0o600)?;
                write_contents(&file)?;
                Ok(Inode::of_file(file)?)
            }
            Kind::Symlink(target) => {
                parent.create_symlink(name, Path::new(OsStr::from_bytes(target)))?;
                pin_new_file(parent, name, FileType::Symlink)
            }
            Kind::Fifo => create_special_file(parent, name, FileType::Fifo, 0),
            Kind::Socket => create_special_file(parent, name, FileType::Socket, 0),
            Kind::CharacterDevice(device) => {
                create_special_file(parent, name, FileType::CharacterDevice, *device)
            }
            Kind::BlockDevice(device) => {
                create_special_file(parent, name, FileType::BlockDevice, *device)
            }
        })
    }

    /// Adds a regular file as a hard link to the entry `stored_name` of a private directory.
    pub(crate) fn add_stored_file(
        &self,
        entry: &Entry,
        store: &Directory,
        stored_name: &str,
    ) -> Result {
        self.add_with(entry, |parent, name| {
            store.hard_link(stored_name, parent, name)?;
            Ok(store.pin(stored_name)?)
        })
    }

    pub fn add_hard_link(&self, path: &[u8], original: &[u8]) -> Result {
        let inserted = self.insert(path, false, |parent, name| {
            let (original_parent, original_name) = self.ensure_parent(original)?;
            original_parent.hard_link(original_name, parent, name)?;
            Ok(parent.pin(name)?)
        });
        inserted.map(drop).map_err(|error| error.at(path))
    }

    fn add_with(
        &self,
        entry: &Entry,
        create: impl FnOnce(&Directory, &OsStr) -> Result<Inode>,
    ) -> Result {
        let mut attributes = entry.attributes.clone();
        if self.is_from_container {
            take_origins(&mut attributes);
            attributes.xattrs.retain(|name, _| !needs_admin_capability(name));
        }
        if self.is_from_operator {
            translate_foreign_ids(&self.ids, &mut attributes)
                .map_err(|error| error.at(&entry.path))?;
        }
        to_host_ids(&self.ids, &mut attributes).map_err(|error| error.at(&entry.path))?;

        let inode = self.insert(&entry.path, entry.kind == Kind::Directory, create);
        inode
            .and_then(|inode| apply_attributes(&attributes, &inode))
            .map_err(|error| error.at(&entry.path))
    }

    fn insert(
        &self,
        path: &[u8],
        is_directory: bool,
        create: impl FnOnce(&Directory, &OsStr) -> Result<Inode>,
    ) -> Result<Inode> {
        require_space(&self.root)?;
        let (parent, name) = self.ensure_parent(path)?;

        match ignore_not_found(parent.pin(name))? {
            Some(existing) if is_directory && existing.metadata.is_dir() => return Ok(existing),
            Some(_) => parent.remove_file(name)?,
            None => {}
        }

        keeping_times(&parent, || create(&parent, name))
    }

    /// Also returns the last name of the path, which is `.` for the root.
    fn ensure_parent<'p>(&self, path: &'p [u8]) -> Result<(Directory, &'p OsStr)> {
        let mut names = path
            .split(|byte| *byte == b'/')
            .filter(|name| !matches!(*name, b"" | b"."))
            .map(OsStr::from_bytes);
        if names.clone().count() > DEPTH_MAX {
            return Err(refused(format!("the path has more than {DEPTH_MAX} levels")));
        }
        let last = names.next_back().unwrap_or(".".as_ref());

        if let Some(parent) =
            ignore_not_found(self.root.descendant(&PathBuf::from_iter(names.clone())))?
        {
            return Ok((parent, last));
        }

        let mut parent = self.root.try_clone()?;
        for name in names {
            parent = match ignore_not_found(parent.child(name))? {
                Some(child) => child,
                None => {
                    let child = keeping_times(&parent, || create_directory(&parent, name))?;
                    self.give_to_container_root(&child)?;
                    child
                }
            };
        }
        Ok((parent, last))
    }
}

/// Keeps the times of a directory while it gets an entry, so that entries may come in any order.
fn keeping_times<T>(directory: &Directory, create: impl FnOnce() -> Result<T>) -> Result<T> {
    let before = Inode::of_directory(directory)?;
    let created = create()?;
    before.set_times(times_of(&before.metadata))?;
    Ok(created)
}

fn create_directory(parent: &Directory, name: &OsStr) -> Result<Directory> {
    let directory = parent.create_child(name, DIRECTORY_MODE)?;
    // The umask must not decide.
    directory.set_mode(DIRECTORY_MODE)?;
    Ok(directory)
}

fn create_special_file(
    parent: &Directory,
    name: &OsStr,
    kind: FileType,
    device: u64,
) -> Result<Inode> {
    parent.create_special_file(name, kind, device)?;
    pin_new_file(parent, name, kind)
}

/// The creation of such a file returns no descriptor. Another file under its name must not get the
/// owner and the mode of the entry.
fn pin_new_file(parent: &Directory, name: &OsStr, kind: FileType) -> Result<Inode> {
    let inode = parent.pin(name)?;
    if FileType::from_raw_mode(inode.metadata.mode()) != kind || inode.metadata.nlink() != 1 {
        return Err(refused("another process replaced the new file"));
    }
    Ok(inode)
}

/// Whether the kernel lets only a process with `CAP_SYS_ADMIN` set this extended attribute.
fn needs_admin_capability(name: &[u8]) -> bool {
    // A container has `CAP_SETFCAP` by default.
    if name == b"security.capability" {
        return false;
    }

    name.starts_with(b"trusted.") || name.starts_with(b"security.")
}

/// Checks the file system of an open file or directory.
pub fn require_space(file: &impl AsFd) -> Result {
    let disk = nix::sys::statvfs::fstatvfs(file).map_err(io::Error::from)?;
    let is_full = disk.blocks_available().saturating_mul(disk.fragment_size()) < RESERVED_BYTES
        && disk.blocks_available() < disk.blocks() / 20;
    let lacks_inodes = disk.files_available() < disk.files() / 100;

    if is_full || lacks_inodes { Err(refused("the disk is nearly full")) } else { Ok(()) }
}

/// Returns how much a copy may write before [`require_space`] fails.
pub(crate) fn usable_bytes(file: &impl AsFd) -> Result<u64> {
    let disk = nix::sys::statvfs::fstatvfs(file).map_err(io::Error::from)?;
    let reserved = RESERVED_BYTES.min((disk.blocks() / 20).saturating_mul(disk.fragment_size()));
    Ok(disk.blocks_available().saturating_mul(disk.fragment_size()).saturating_sub(reserved))
}

#[cfg(test)]
mod tests {
    use super::needs_admin_capability;

    #[test]
    fn a_dump_sets_only_the_attributes_that_a_container_can_set() {
        for name in ["trusted.note", "security.ima"] {
            assert!(needs_admin_capability(name.as_bytes()), "{name}");
        }
        for name in ["user.trusted.note", "security.capability", "system.posix_acl_access"] {
            assert!(!needs_admin_capability(name.as_bytes()), "{name}");
        }
    }
}
