//! Reads a finished copy, also in another process.

use super::manifest::{Description, ManifestReader};
use crate::{
    error::Result,
    tree::{find_holes, to_container_ids},
};
use std::{
    collections::VecDeque,
    fs::File,
    io::{self, Read},
    ops::Range,
    os::unix::fs::FileExt as _,
    sync::Arc,
};
use swarm_backup_job::FrozenCopy;
use swarm_engine_settings::IdMapping;
use swarm_files::beneath::open_input;
use swarm_protocol::volumes::Entry;

pub struct FrozenEntries {
    manifest: ManifestReader,
    contents: Arc<File>,
    ids: IdMapping,
}

impl FrozenEntries {
    /// The root comes first. The entries follow depth first, and those of a directory in the order
    /// of their bytes.
    pub fn open(copy: &FrozenCopy) -> Result<Self> {
        Ok(Self {
            manifest: ManifestReader::open(&copy.manifest)?,
            contents: Arc::new(open_input(&copy.contents)?),
            ids: copy.ids.clone(),
        })
    }
}

/// All values are those of the original file, as its container sees it.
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
        let description = self.manifest.read_record().transpose()?.and_then(|record| {
            let mut description = record.describe()?;
            to_container_ids(&self.ids, &mut description.entry)?;
            Ok(description)
        });

        Some(description.map(|Description { entry, device, inode, links, bytes, allocation }| {
            let location = allocation.offset..allocation.offset + bytes;
            let contents = FrozenContents {
                store: Arc::clone(&self.contents),
                unread: VecDeque::from([location.clone()]),
                location,
            };
            FrozenEntry { entry, device, inode, links, bytes, contents }
        }))
    }
}

#[derive(Debug)]
pub struct FrozenContents {
    store: Arc<File>,
    /// The part of the store that has the file.
    location: Range<u64>,
    /// Parts of `location`.
    unread: VecDeque<Range<u64>>,
}

impl FrozenContents {
    /// Returns the holes of the file that cover whole blocks of `block_bytes`, in order.
    pub fn find_holes(&self, block_bytes: u64) -> Result<Vec<Range<u64>>> {
        Ok(find_holes(&self.store, self.location.clone(), block_bytes)?)
    }

    /// Makes the reads return only these parts of the file, one after the other. They must lie
    /// within the file.
    pub fn select(&mut self, parts: &[Range<u64>]) {
        let base = self.location.start;
        self.unread = parts.iter().map(|part| base + part.start..base + part.end).collect();
    }
}

impl Read for FrozenContents {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.front().is_some_and(Range::is_empty) {
            self.unread.pop_front();
        }
        let Some(part) = self.unread.front_mut() else { return Ok(0) };

        let length = (part.end - part.start).min(buffer.len() as u64) as usize;
        self.store.read_exact_at(&mut buffer[..length], part.start)?;
        part.start += length as u64;
        Ok(length)
    }
}
