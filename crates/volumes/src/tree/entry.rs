//! Describes a file without its contents.

use crate::error::{Result, refused};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::{collections::BTreeMap, fs::Metadata, os::unix::fs::MetadataExt as _};
use swarm_files::beneath::{FileType, Inode};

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
        let xattrs = read_xattrs(inode)?;
        let attributes = Attributes {
            uid: metadata.uid(),
            gid: metadata.gid(),
            mode: metadata.mode() & 0o7777,
            accessed,
            modified,
            xattrs,
        };
        Ok(Self { path: path.to_vec().into(), kind, attributes })
    }
}

impl Attributes {
    pub(super) fn apply(&self, inode: &Inode) -> Result {
        // The owner comes first, because its change clears capabilities and the set-id bits.
        inode.set_owner(Some(self.uid), Some(self.gid))?;

        // A new file inherits the default ACL of its directory.
        for name in inode.xattr_names()?.iter().filter(|name| name.starts_with(b"system.posix_acl"))
        {
            inode.remove_xattr(name)?;
        }
        for (name, value) in self.xattrs.iter().filter(|(name, _)| name[..] != *SELINUX_XATTR) {
            inode.set_xattr(name, value).map_err(|error| {
                refused(format!("could not set the attribute {}: {error}", name.escape_ascii()))
            })?;
        }

        inode.set_mode(self.mode & 0o7777)?;
        Ok(inode.set_times([self.accessed, self.modified])?)
    }
}

pub(super) fn times_of(metadata: &Metadata) -> [Time; 2] {
    [(metadata.atime(), metadata.atime_nsec()), (metadata.mtime(), metadata.mtime_nsec())]
}

fn read_xattrs(inode: &Inode) -> Result<BTreeMap<ByteBuf, ByteBuf>> {
    let mut xattrs = BTreeMap::new();
    let mut total = 0;

    for name in inode.xattr_names()?.into_iter().filter(|name| name != SELINUX_XATTR) {
        // A process may have removed the attribute since the list was read.
        let Some(value) = inode.read_xattr(&name)? else { continue };

        total += value.len();
        if total > ALL_XATTRS_BYTES_MAX {
            return Err(refused(format!(
                "the extended attributes exceed {ALL_XATTRS_BYTES_MAX} bytes"
            )));
        }
        xattrs.insert(name.into(), value.into());
    }
    Ok(xattrs)
}
