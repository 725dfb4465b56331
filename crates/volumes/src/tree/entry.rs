//! Describes a file without its contents.

use super::inode::Inode;
use crate::error::{Result, refused};
use rustix::{
    fs::{AtFlags, CWD, FileType, Timespec, Timestamps, XattrFlags},
    io::Errno,
};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::{
    collections::BTreeMap,
    fs::{self, Metadata, Permissions},
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown},
    path::Path,
};

/// The kernel's limit for one value, and for the list of names.
const XATTR_BYTES_MAX: usize = 64 << 10;
/// A file with more fails the operation.
const ALL_XATTRS_BYTES_MAX: usize = 512 << 10;
/// The engine of each host sets this label.
const SELINUX_XATTR: &[u8] = b"security.selinux";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Relative to the root, whose own path is empty.
    pub path: ByteBuf,
    pub kind: Kind,
    pub attributes: Attributes,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    Directory,
    File,
    Symlink(ByteBuf),
    Fifo,
    Socket,
    CharacterDevice(u64),
    BlockDevice(u64),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attributes {
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
    pub accessed: Time,
    pub modified: Time,
    pub xattrs: BTreeMap<ByteBuf, ByteBuf>,
}

/// Seconds and nanoseconds since 1970.
pub(crate) type Time = (i64, i64);

impl Entry {
    pub(crate) fn read(path: &[u8], inode: &Inode) -> Result<Self> {
        let metadata = &inode.metadata;
        let kind = match FileType::from_raw_mode(metadata.mode()) {
            FileType::Directory => Kind::Directory,
            FileType::RegularFile => Kind::File,
            FileType::Symlink => Kind::Symlink(inode.link_target()?.into()),
            FileType::Fifo => Kind::Fifo,
            FileType::Socket => Kind::Socket,
            FileType::CharacterDevice => Kind::CharacterDevice(metadata.rdev()),
            FileType::BlockDevice => Kind::BlockDevice(metadata.rdev()),
            FileType::Unknown => return Err(refused("the type of the file is unknown")),
        };
        let [accessed, modified] = times_of(metadata);
        let xattrs = read_xattrs(&inode.path())?;
        let attributes =
            Attributes { uid: metadata.uid(), gid: metadata.gid(), mode: metadata.mode() & 0o7777, accessed, modified, xattrs };
        Ok(Self { path: path.to_vec().into(), kind, attributes })
    }
}

impl Attributes {
    pub(super) fn apply(&self, inode: &Inode) -> Result {
        let path = &inode.path();
        // The owner comes first, because its change clears capabilities and the set-id bits.
        chown(path, Some(self.uid), Some(self.gid))?;
        // A new file inherits the default ACL of its directory.
        for name in xattr_names(path)?.iter().filter(|name| name.starts_with(b"system.posix_acl")) {
            rustix::fs::removexattr(path, &name[..])?;
        }
        for (name, value) in self.xattrs.iter().filter(|(name, _)| name[..] != *SELINUX_XATTR) {
            rustix::fs::setxattr(path, &name[..], value, XattrFlags::empty())
                .map_err(|error| refused(format!("could not set the attribute {}: {error}", name.escape_ascii())))?;
        }
        if !inode.metadata.is_symlink() {
            fs::set_permissions(path, Permissions::from_mode(self.mode & 0o7777))?;
        }
        set_times(inode, [self.accessed, self.modified])
    }
}

pub(super) fn times_of(metadata: &Metadata) -> [Time; 2] {
    [(metadata.atime(), metadata.atime_nsec()), (metadata.mtime(), metadata.mtime_nsec())]
}

pub(super) fn set_times(inode: &Inode, times: [Time; 2]) -> Result {
    let [last_access, last_modification] = times.map(|(tv_sec, tv_nsec)| Timespec { tv_sec, tv_nsec });
    Ok(rustix::fs::utimensat(CWD, inode.path(), &Timestamps { last_access, last_modification }, AtFlags::empty())?)
}

fn read_xattrs(path: &Path) -> Result<BTreeMap<ByteBuf, ByteBuf>> {
    let mut xattrs = BTreeMap::new();
    let mut total = 0;
    for name in xattr_names(path)? {
        let mut value = vec![0; XATTR_BYTES_MAX];
        let length = match rustix::fs::getxattr(path, &name[..], &mut value[..]) {
            Err(Errno::NODATA) => continue,
            length => length?,
        };
        total += length;
        if total > ALL_XATTRS_BYTES_MAX {
            return Err(refused(format!("the extended attributes exceed {ALL_XATTRS_BYTES_MAX} bytes")));
        }
        xattrs.insert(name.into(), value[..length].to_vec().into());
    }
    Ok(xattrs)
}

fn xattr_names(path: &Path) -> Result<Vec<Vec<u8>>> {
    if matches!(rustix::fs::listxattr_query(path), Ok(0) | Err(Errno::NOTSUP)) {
        return Ok(Vec::new());
    }
    let mut names = vec![0_u8; XATTR_BYTES_MAX];
    let length = rustix::fs::listxattr(path, &mut names[..])?;
    Ok(names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty() && *name != SELINUX_XATTR).map(Vec::from).collect())
}
