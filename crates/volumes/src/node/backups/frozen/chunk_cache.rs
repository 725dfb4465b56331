//! Remembers the chunks of the files that a preload has read, by their stamps.
//!
//! A record says: the file with this inode, size and change time consists of these chunks. That is
//! a fact about the file, so it holds for each repository, and for each path of the file. Owners,
//! modes and attributes are not in the cache. A lost or damaged record only costs a read.

use super::manifest::stamp_of_metadata;
use crate::{copy::boot_id, error::Result, tree::digest};
use std::{
    fs::{File, Metadata},
    io::{self, BufReader, ErrorKind, Read, Seek as _, SeekFrom, Write},
    path::Path,
};
use swarm_files::beneath::open_input;
use swarm_types::framing::{Framing, FramingError};

/// Holds the chunks of the largest file that a snapshot can list.
const FRAMING: Framing = Framing::with_max(513 << 20);

/// The SHA-256 digest of a chunk.
pub type ChunkId = [u8; 32];

/// The digest of a stamp and of the boot's ID. A power cut may keep the times of a file and lose
/// its data, so no record outlives a boot.
pub(super) type CacheKey = [u8; 32];

/// Takes 40 bytes of memory for each file. The chunks stay on the disk.
pub(super) struct ChunkCache {
    /// `None` for a cache without records.
    pub(super) file: Option<File>,
    /// The offset of each record, sorted by key.
    offsets: Vec<(CacheKey, u64)>,
    boot_id: String,
}

impl ChunkCache {
    /// Ignores the records from the first damaged one on. Without a path the cache is empty.
    pub(super) fn open(path: Option<&Path>) -> Result<Self> {
        let file = path.map(open_input).transpose()?;

        let mut offsets = Vec::new();
        if let Some(file) = &file {
            let mut input = BufReader::new(file);
            let mut offset = 0;
            while let Some(record) = CacheRecord::read(&mut input)? {
                offsets.push((record.key, offset));
                offset = input.stream_position()?;
            }
        }

        offsets.sort_unstable();
        Ok(Self { file, offsets, boot_id: boot_id()? })
    }

    pub(super) fn key_of(&self, file: &Metadata) -> CacheKey {
        let stamp = stamp_of_metadata(file);
        *digest(&[self.boot_id.as_bytes(), stamp.as_flattened()].concat())
    }

    /// Returns the offset of the file's record, unless the file has changed since.
    pub(super) fn find_offset(&self, file: &Metadata) -> Option<u64> {
        let position = self.offsets.binary_search_by_key(&self.key_of(file), |(key, _)| *key);
        Some(self.offsets[position.ok()?].1)
    }

    pub(super) fn find_chunks(&self, file: &Metadata) -> Result<Option<Vec<ChunkId>>> {
        self.find_offset(file).map(|offset| read_chunks(self.file.as_ref(), offset)).transpose()
    }
}

/// `offset` is the result of [`ChunkCache::find_offset`] for the same file.
pub(super) fn read_chunks(cache: Option<&File>, offset: u64) -> Result<Vec<ChunkId>> {
    let lost = || io::Error::other("the chunk cache lost a record during the backup");

    let mut input = cache.ok_or_else(lost)?;
    input.seek(SeekFrom::Start(offset))?;
    Ok(CacheRecord::read(&mut input)?.ok_or_else(lost)?.chunks)
}

/// One frame with a checksum, the key and the chunks.
pub(super) struct CacheRecord {
    pub(super) key: CacheKey,
    pub(super) chunks: Vec<ChunkId>,
}

impl CacheRecord {
    pub(super) fn write(&self, output: &mut dyn Write) -> io::Result<()> {
        let fields = [&self.key[..], self.chunks.as_flattened()].concat();
        output.write_all(&FRAMING.encode(&[&digest(&fields)[..], &fields])?)
    }

    /// Returns `None` at the end, and for a damaged record.
    fn read(input: &mut dyn Read) -> io::Result<Option<Self>> {
        let body = match FRAMING.read(input) {
            Ok(body) => body,
            Err(FramingError::Io(error)) if error.kind() != ErrorKind::UnexpectedEof => {
                return Err(error);
            }
            Err(_) => return Ok(None),
        };

        match body.as_chunks::<32>() {
            ([checksum, key, chunks @ ..], []) if *checksum == *digest(&body[checksum.len()..]) => {
                Ok(Some(Self { key: *key, chunks: chunks.to_vec() }))
            }
            _ => Ok(None),
        }
    }
}
