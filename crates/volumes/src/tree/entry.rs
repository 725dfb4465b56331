//! Reads the description of a file, and gives its attributes to another file.

use super::SELINUX_XATTR;
use crate::error::{Result, refused};
use serde_bytes::ByteBuf;
use std::{collections::BTreeMap, fs::Metadata, os::unix::fs::MetadataExt as _};
use swarm_files::beneath::{FileType, Inode};
use swarm_protocol::volumes::{Attributes, Entry, Kind, Time};

/// A file with more fails the operation.
const ALL_XATTRS_BYTES_MAX: usize = 512 << 10;

pub(crate) fn describe_file(path: &[u8], inode: &Inode) -> Result<Entry> {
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
    Ok(Entry { path: path.to_vec().into(), kind, attributes })
}

pub(super) fn apply_attributes(attributes: &Attributes, inode: &Inode) -> Result {
    // The owner comes first, because its change clears capabilities and the set-id bits.
    inode.set_owner(Some(attributes.uid), Some(attributes.gid))?;

    // A new file inherits the default ACL of its directory.
    for name in inode.xattr_names()?.iter().filter(|name| name.starts_with(b"system.posix_acl")) {
        inode.remove_xattr(name)?;
    }
    for (name, value) in attributes.xattrs.iter().filter(|(name, _)| name[..] != *SELINUX_XATTR) {
        inode.set_xattr(name, value).map_err(|error| {
            refused(format!("could not set the attribute {}: {error}", name.escape_ascii()))
        })?;
    }

    inode.set_mode(attributes.mode & 0o7777)?;
    Ok(inode.set_times([attributes.accessed, attributes.modified])?)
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
