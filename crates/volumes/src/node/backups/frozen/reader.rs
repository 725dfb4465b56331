//! Reads a finished copy, also in another process.

use super::{
    chunk_cache::{ChunkId, read_chunks},
    contents::read_or_zero,
    manifest::{Description, ManifestReader, PreloadedFile, Record},
};
use crate::{
    error::Result,
    tree::{find_holes, to_container_ids},
};
use std::{fs::File, ops::Range, sync::Arc};
use swarm_backup_job::FrozenCopy;
use swarm_engine_settings::IdMapping;
use swarm_files::beneath::open_input;
use swarm_protocol::volumes::Entry;

pub struct FrozenEntries {
    manifest: ManifestReader,
    contents: Arc<File>,
    ids: IdMapping,
    cache: Option<File>,
}

impl FrozenEntries {
    /// The root comes first. The entries follow depth first, and those of a directory in the order
    /// of their bytes.
    pub fn open(copy: &FrozenCopy) -> Result<Self> {
        Ok(Self {
            manifest: ManifestReader::open(&copy.manifest)?,
            contents: Arc::new(open_input(&copy.contents)?),
            ids: copy.ids.clone(),
            cache: copy.cache.as_ref().map(open_input).transpose()?,
        })
    }

    fn read_entry(&self, record: &Record) -> Result<FrozenEntry> {
        let Description { mut entry, device, inode, links, bytes, allocation, preloaded } =
            record.describe()?;
        to_container_ids(&self.ids, &mut entry)?;

        let contents = match preloaded {
            Some(PreloadedFile { offset, data_bytes }) => {
                let chunks = read_chunks(self.cache.as_ref(), offset)?;
                FrozenContents::Preloaded { chunks, data_bytes }
            }
            None => FrozenContents::Copied(FileContents {
                store: Arc::clone(&self.contents),
                location: allocation.offset..allocation.offset + bytes,
            }),
        };
        Ok(FrozenEntry { entry, device, inode, links, bytes, contents })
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
        let record = self.manifest.read_record().transpose()?;
        Some(record.and_then(|record| self.read_entry(&record)))
    }
}

/// What a file contained at the instant of the copy.
#[derive(Debug)]
pub enum FrozenContents {
    Copied(FileContents),
    /// The repository had these chunks at the end of the preload. `data_bytes` counts no hole.
    Preloaded {
        chunks: Vec<ChunkId>,
        data_bytes: u64,
    },
}

/// The bytes of one file, in a copy or in the volume.
#[derive(Debug)]
pub struct FileContents {
    store: Arc<File>,
    /// The part of the store that has the file.
    location: Range<u64>,
}

impl FileContents {
    pub(super) fn of_file(file: File, bytes: u64) -> Self {
        Self { store: Arc::new(file), location: 0..bytes }
    }

    /// Includes the holes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.location.end - self.location.start
    }

    /// Returns the holes of the file that cover whole blocks of `block_bytes`, in order.
    pub fn find_holes(&self, block_bytes: u64) -> Result<Vec<Range<u64>>> {
        Ok(find_holes(&self.store, self.location.clone(), block_bytes)?)
    }

    /// Fills the buffer, which must end within [`Self::bytes`]. A file that has shrunk in the
    /// volume ends with zeros.
    pub fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result {
        Ok(read_or_zero(&self.store, buffer, self.location.start + offset)?)
    }
}
