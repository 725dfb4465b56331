//! Keeps the holes of files away from `rustic_core`, and lists them as chunks of zeros afterwards.
//!
//! A file has 64 KiB of data, a hole of 16 MiB, and 100 bytes. `rustic_core` reads only the data,
//! and returns the chunks A and B. The listing gets A, twice the chunk of 8 MiB of zeros, and B.

use super::connection::ServerConnection;
use crate::{
    error::{Result, refused},
    messages::{Request, Response},
    repository::{
        Blob, COMPRESSION_LEVEL, Cipher, INDEX_JSON_BYTES_MAX, IndexFile, PackBuilder, ZeroChunk,
    },
};
use rustic_core::{DataId, repofile::BlobType};
use std::{collections::BTreeMap, num::NonZeroU32, ops::Range};
use swarm_backup_job::FrozenCopy;
use swarm_protocol::volumes::VolumeError;
use swarm_volumes::{FrozenEntries, data_between, whole_blocks};

/// A database changes pages in place. With restic's chunks of about 1 MiB, its backups would be
/// three times as large.
const FILE_CHUNK_BYTES: u64 = 64 << 10;
/// Volumes with more data get larger chunks, so that the index takes less memory. The backup that
/// passes this size saves all data again.
const LARGE_VOLUME_BYTES: u64 = 64 << 30;
const LARGE_CHUNK_BYTES: u64 = 1 << 20;

/// Says how the files of a frozen copy become chunks. The contents and the listings both follow it,
/// so they agree on each hole.
pub(super) struct ChunkLayout {
    pub(super) chunk_bytes: u64,
    /// Of all files, without their holes.
    pub(super) data_bytes: u64,
    /// By the position of the file among the entries. Each hole covers whole chunks.
    holes: BTreeMap<usize, Vec<Range<u64>>>,
}

impl ChunkLayout {
    pub(super) fn of(copy: &FrozenCopy) -> Result<Self> {
        let mut holes = BTreeMap::new();
        for (position, frozen) in FrozenEntries::open(copy)?.enumerate() {
            let of_file = frozen?.contents.find_holes(FILE_CHUNK_BYTES)?;
            if !of_file.is_empty() {
                holes.insert(position, of_file);
            }
        }

        let mut chunk_bytes = FILE_CHUNK_BYTES;
        if copy.bytes - sum_hole_bytes(&holes) > LARGE_VOLUME_BYTES {
            chunk_bytes = LARGE_CHUNK_BYTES;
            for of_file in holes.values_mut() {
                *of_file = of_file
                    .drain(..)
                    .filter_map(|hole| whole_blocks(hole, LARGE_CHUNK_BYTES))
                    .collect();
            }
        }

        Ok(Self { chunk_bytes, data_bytes: copy.bytes - sum_hole_bytes(&holes), holes })
    }

    /// Returns the parts of the file that `rustic_core` must read. None is empty.
    pub(super) fn list_data(&self, position: usize, file_bytes: u64) -> Vec<Range<u64>> {
        let mut extents = data_between(self.holes_of(position), file_bytes);
        extents.retain(|extent| !extent.is_empty());
        extents
    }

    /// Returns all chunks of the file, from those of its data.
    pub(super) fn insert_holes(&self, position: usize, data_chunks: Vec<DataId>) -> Vec<DataId> {
        let mut data_chunks = data_chunks.into_iter();
        let mut chunks = Vec::new();

        let mut offset = 0;
        for hole in self.holes_of(position) {
            let chunks_before = (hole.start - offset) / self.chunk_bytes;
            chunks.extend(data_chunks.by_ref().take(chunks_before as usize));

            for (zeros, count) in ZeroChunk::split_hole(hole.end - hole.start) {
                chunks.extend(std::iter::repeat_n(DataId::from(zeros.id()), count));
            }
            offset = hole.end;
        }

        chunks.extend(data_chunks);
        chunks
    }

    /// Adds the chunks of zeros that the holes need and that the repository lacks. The server
    /// refuses any other.
    pub(super) fn send_zero_chunks(
        &self,
        server: &ServerConnection,
        cipher: &Cipher,
        index_parts: u32,
    ) -> Result {
        let needed = self
            .holes
            .values()
            .flatten()
            .flat_map(|hole| ZeroChunk::split_hole(hole.end - hole.start));
        let mut missing = BTreeMap::new();
        missing.extend(needed.map(|(zeros, _)| (zeros.id(), zeros)));

        for part in 0..index_parts {
            if missing.is_empty() {
                break;
            }

            let Response::Index { chunks, .. } = server.call(&Request::ReadIndex { part })? else {
                return Err(VolumeError::unexpected_message());
            };
            let index: IndexFile = cipher
                .unseal_json(&chunks, INDEX_JSON_BYTES_MAX)
                .ok_or_else(|| refused("the leader sent an invalid index"))?;
            for blob in index.packs.iter().flat_map(|pack| &pack.blobs) {
                missing.remove(&blob.id);
            }
        }

        if missing.is_empty() {
            return Ok(());
        }

        let mut pack = PackBuilder::default();
        for (id, zeros) in missing {
            let sealed = cipher.seal(&zstd::bulk::compress(&zeros.contents(), COMPRESSION_LEVEL)?);
            let blob = Blob {
                id,
                kind: BlobType::Data,
                offset: 0,
                length: 0,
                uncompressed_length: NonZeroU32::new(zeros.bytes),
            };
            pack.add_sealed(&blob, &sealed);
        }
        server.call(&Request::AddPack(pack.finish(cipher).into())).map(drop)
    }

    fn holes_of(&self, position: usize) -> &[Range<u64>] {
        self.holes.get(&position).map_or(&[], Vec::as_slice)
    }
}

fn sum_hole_bytes(holes: &BTreeMap<usize, Vec<Range<u64>>>) -> u64 {
    holes.values().flatten().map(|hole| hole.end - hole.start).sum()
}
