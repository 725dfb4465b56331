//! Visits the files of a tree, and detects that a tree has changed.

use crate::error::{Result, refused};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _};
use swarm_files::{
    beneath::{DEPTH_MAX, Directory, Inode},
    ignore_not_found,
};
use swarm_protocol::volumes::{Digest, VolumeError};

type Visitor<'a> = dyn FnMut(&[u8], &Inode) -> Result + 'a;

pub(crate) fn digest(data: &[u8]) -> Digest {
    Digest::new(Sha256::digest(data).into())
}

/// Returns 128 bits of the digest of `data`.
pub(crate) fn short_hex(data: &[u8]) -> String {
    format!("{:032x}", short_digest(data))
}

fn short_digest(data: &[u8]) -> u128 {
    u128::from_be_bytes(*digest(data).first_chunk().expect("a digest has 32 bytes"))
}

/// Visits each directory before its entries. Skips the files that vanish meanwhile.
pub(crate) fn walk(root: &Directory, visit: &mut Visitor<'_>) -> Result {
    walk_from(&[], Inode::of_directory(root)?, 0, visit)
}

fn walk_from(path: &[u8], inode: Inode, depth: usize, visit: &mut Visitor<'_>) -> Result {
    if depth > DEPTH_MAX {
        return Err(refused(format!("the volume has more than {DEPTH_MAX} levels of directories")));
    }

    visit(path, &inode)?;
    if !inode.metadata.is_dir() {
        return Ok(());
    }

    let failed = |error| VolumeError::from(error).at(path);
    let directory = inode.into_directory()?;
    let separator: &[u8] = if path.is_empty() { b"" } else { b"/" };
    for name in directory.names().map_err(failed)? {
        let name = name.map_err(failed)?;
        if let Some(child) = ignore_not_found(directory.pin(&name)).map_err(failed)? {
            walk_from(&[path, separator, name.as_bytes()].concat(), child, depth + 1, visit)?;
        }
    }
    Ok(())
}

/// Covers the names, inodes, sizes and change times of a tree on one host, in any order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fingerprint(u128);

impl Fingerprint {
    pub(crate) fn of(root: &Directory) -> Result<Self> {
        let mut fingerprint = Self::default();
        walk(root, &mut |path, inode| {
            fingerprint.add(path, inode);
            Ok(())
        })?;
        Ok(fingerprint)
    }

    pub(crate) fn add(&mut self, path: &[u8], Inode { metadata, .. }: &Inode) {
        // The installation renames the root, which changes its time.
        let (bytes, seconds, nanos) = if path.is_empty() {
            (0, 0, 0)
        } else {
            (metadata.len(), metadata.ctime(), metadata.ctime_nsec())
        };

        let numbers = format!("{} {bytes} {seconds} {nanos} ", metadata.ino());
        self.0 = self.0.wrapping_add(short_digest(&[numbers.as_bytes(), path].concat()));
    }
}
