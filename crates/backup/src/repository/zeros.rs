//! The chunks that stand for holes.
//!
//! restic's format has no holes: a file is a list of chunks. A hole of 4 TiB therefore becomes the
//! largest chunk of zeros, listed half a million times. The IDs of these chunks are known, so
//! neither a backup nor a restore reads or hashes the hole.

use super::{cipher::hash, pack::Blob};
use rustic_core::Id;
use std::sync::OnceLock;

/// The sizes are the powers of two from the smallest chunk of a file to the largest chunk of
/// restic.
static ZERO_CHUNKS: [ZeroChunk; 8] = [
    ZeroChunk::new(8 << 20),
    ZeroChunk::new(4 << 20),
    ZeroChunk::new(2 << 20),
    ZeroChunk::new(1 << 20),
    ZeroChunk::new(512 << 10),
    ZeroChunk::new(256 << 10),
    ZeroChunk::new(128 << 10),
    ZeroChunk::new(64 << 10),
];

pub(crate) struct ZeroChunk {
    pub(crate) bytes: u32,
    id: OnceLock<Id>,
}

impl ZeroChunk {
    const fn new(bytes: u32) -> Self {
        Self { bytes, id: OnceLock::new() }
    }

    /// Returns the fewest chunks that fill a hole, each with its count. `hole_bytes` is a multiple
    /// of 64 KiB.
    pub(crate) fn split_hole(mut hole_bytes: u64) -> Vec<(&'static Self, usize)> {
        let mut chunks = Vec::new();
        for chunk in &ZERO_CHUNKS {
            let count = hole_bytes / u64::from(chunk.bytes);
            hole_bytes %= u64::from(chunk.bytes);
            if count > 0 {
                chunks.push((chunk, count as usize));
            }
        }

        assert_eq!(hole_bytes, 0, "a hole consists of whole chunks");
        chunks
    }

    /// Also recognizes the zeros that a file has in place of a hole.
    pub(crate) fn matches(blob: &Blob) -> bool {
        ZERO_CHUNKS
            .iter()
            .any(|chunk| u64::from(chunk.bytes) == blob.plain_bytes() && chunk.id() == blob.id)
    }

    pub(crate) fn id(&self) -> Id {
        *self.id.get_or_init(|| hash(&self.contents()))
    }

    pub(crate) fn contents(&self) -> Vec<u8> {
        vec![0; self.bytes as usize]
    }
}
