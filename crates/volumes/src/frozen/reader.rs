//! Reads a finished copy, also in another process.

use super::manifest::{Description, ManifestReader};
use crate::{error::Result, tree::Entry};
use serde::{Deserialize, Serialize};
use std::{
    fs::File,
    io::{self, Read},
    ops::Range,
    os::unix::fs::FileExt as _,
    path::PathBuf,
    sync::Arc,
};

/// Names the descriptors of the process that holds a copy.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FrozenCopy {
    pub(super) manifest: PathBuf,
    pub(super) contents: PathBuf,
    /// The number of regular files. Each hard link counts.
    pub files: u64,
    pub bytes: u64,
    /// Counts no hole, and the data of hard links once.
    pub(crate) disk_bytes: u64,
}

impl FrozenCopy {
    /// The root comes first. The entries follow depth first, and those of a directory in the order of their bytes.
    pub fn entries(&self) -> Result<FrozenEntries> {
        Ok(FrozenEntries { manifest: ManifestReader::open(&self.manifest)?, contents: Arc::new(File::open(&self.contents)?) })
    }
}

pub struct FrozenEntries {
    manifest: ManifestReader,
    contents: Arc<File>,
}

/// All values are those of the original file.
#[derive(Debug)]
pub struct FrozenEntry {
    pub entry: Entry,
    pub device: u64,
    pub inode: u64,
    pub links: u64,
    /// Zero unless it is a regular file.
    pub bytes: u64,
    pub contents: FrozenContents,
}

impl Iterator for FrozenEntries {
    type Item = Result<FrozenEntry>;

    fn next(&mut self) -> Option<Self::Item> {
        let description = self.manifest.read_record().transpose()?.and_then(|record| record.describe());
        Some(description.map(|Description { entry, device, inode, links, bytes, allocation }| {
            let contents = FrozenContents { store: Arc::clone(&self.contents), unread: allocation.offset..allocation.offset + bytes };
            FrozenEntry { entry, device, inode, links, bytes, contents }
        }))
    }
}

#[derive(Debug)]
pub struct FrozenContents {
    store: Arc<File>,
    unread: Range<u64>,
}

impl Read for FrozenContents {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = (self.unread.end - self.unread.start).min(buffer.len() as u64) as usize;
        self.store.read_exact_at(&mut buffer[..length], self.unread.start)?;
        self.unread.start += length as u64;
        Ok(length)
    }
}
