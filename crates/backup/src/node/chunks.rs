//! Splits files into chunks of one size, and sends those that the repository lacks.
//!
//! A file has 64 KiB of data, a hole of 16 MiB, and 100 bytes. Only the data is read, as the chunks
//! A and B. The file consists of A, twice the chunk of 8 MiB of zeros, and B.
//!
//! The archiver of `rustic_core` knows no holes, and reveals the chunks of a file only at its end.

use super::connection::ServerConnection;
use crate::{
    error::{Result, refused},
    messages::{Request, Response},
    repository::{
        Blob, COMPRESSION_LEVEL, Cipher, INDEX_JSON_BYTES_MAX, IndexFile, PACK_BYTES, PackBuilder,
        ZeroChunk, bytes_of, hash,
    },
};
use rustic_core::{Id, repofile::BlobType};
use std::{
    collections::HashSet,
    iter::repeat_n,
    mem::take,
    num::NonZeroU32,
    ops::Range,
    sync::Arc,
    thread::{self, JoinHandle},
};
use swarm_protocol::volumes::VolumeError;
use swarm_volumes::{ChunkId, ChunkStore, FileContents};
use zstd::bulk::Compressor;

/// A database changes pages in place. With restic's chunks of about 1 MiB, its backups would be
/// three times as large.
pub(super) const FILE_CHUNK_BYTES: u64 = 64 << 10;
/// Volumes with more data get larger chunks, so that the index takes less memory. Once a volume has
/// passed this size, each file is saved again at its next read.
const LARGE_VOLUME_BYTES: u64 = 64 << 30;
const LARGE_CHUNK_BYTES: u64 = 1 << 20;

/// The blobs that a new snapshot may refer to. The server refuses another copy of these.
#[derive(Default)]
pub(super) struct StoredBlobs {
    pub(super) chunks: HashSet<Id>,
    pub(super) trees: HashSet<Id>,
}

impl StoredBlobs {
    pub(super) fn read(server: &ServerConnection, cipher: &Cipher, parts: u32) -> Result<Self> {
        let mut stored = Self::default();

        for part in 0..parts {
            let Response::Index { chunks, trees } = server.call(&Request::ReadIndex { part })?
            else {
                return Err(VolumeError::unexpected_message());
            };
            let index: IndexFile = cipher
                .unseal_json(&chunks, INDEX_JSON_BYTES_MAX)
                .ok_or_else(|| refused("the leader sent an invalid index"))?;

            let blobs = index.packs.iter().flat_map(|pack| &pack.blobs);
            stored.chunks.extend(blobs.map(|blob| blob.id));
            stored.trees.extend(trees);
        }

        Ok(stored)
    }
}

/// The server has all chunks only after [`Self::finish`].
pub(super) struct ChunkWriter {
    server: Arc<ServerConnection>,
    cipher: Cipher,
    stored_chunks: HashSet<Id>,
    chunk_bytes: u64,
    compressor: Compressor<'static>,
    pack: PackBuilder,
    /// The server stores the previous pack while the next one grows.
    upload: Option<JoinHandle<Result<Response>>>,
}

impl ChunkWriter {
    /// `volume_bytes` counts all files of the volume without their holes.
    pub(super) fn new(
        server: &Arc<ServerConnection>,
        cipher: Cipher,
        stored_chunks: HashSet<Id>,
        volume_bytes: u64,
    ) -> Result<Self> {
        let is_large = volume_bytes > LARGE_VOLUME_BYTES;
        Ok(Self {
            server: Arc::clone(server),
            cipher,
            stored_chunks,
            chunk_bytes: if is_large { LARGE_CHUNK_BYTES } else { FILE_CHUNK_BYTES },
            compressor: Compressor::new(COMPRESSION_LEVEL)?,
            pack: PackBuilder::default(),
            upload: None,
        })
    }

    pub(super) fn finish(mut self) -> Result {
        if self.pack.bytes() > 0 {
            self.start_upload()?;
        }
        self.wait_for_upload()
    }

    fn add_data(&mut self, contents: &FileContents, data: Range<u64>) -> Result<Vec<ChunkId>> {
        let mut chunks = Vec::new();
        let mut buffer = Vec::new();

        for start in data.clone().step_by(self.chunk_bytes as usize) {
            let bytes = self.chunk_bytes.min(data.end - start);
            buffer.resize(bytes as usize, 0);
            contents.read_at(&mut buffer, start)?;

            let id = hash(&buffer);
            if self.stored_chunks.insert(id) {
                self.pack_chunk(id, &buffer)?;
            }
            chunks.push(bytes_of(id));
            self.server.progress.lock().expect("the lock is not poisoned").done_bytes += bytes;
        }

        Ok(chunks)
    }

    fn add_hole(&mut self, bytes: u64) -> Result<Vec<ChunkId>> {
        let mut chunks = Vec::new();
        for (zeros, count) in ZeroChunk::split_hole(bytes) {
            if self.stored_chunks.insert(zeros.id()) {
                self.pack_chunk(zeros.id(), &zeros.contents())?;
            }
            chunks.extend(repeat_n(bytes_of(zeros.id()), count));
        }
        Ok(chunks)
    }

    fn pack_chunk(&mut self, id: Id, plain: &[u8]) -> Result {
        // A photo does not shrink, and each reader then saves the decompression.
        let compressed = self.compressor.compress(plain)?;
        let (data, uncompressed_length) = if compressed.len() < plain.len() {
            (&compressed[..], NonZeroU32::new(plain.len() as u32))
        } else {
            (plain, None)
        };

        let blob = Blob { id, kind: BlobType::Data, offset: 0, length: 0, uncompressed_length };
        self.pack.add_sealed(&blob, &self.cipher.seal(data));

        if self.pack.bytes() >= PACK_BYTES as usize { self.start_upload() } else { Ok(()) }
    }

    fn start_upload(&mut self) -> Result {
        self.wait_for_upload()?;

        let request = Request::AddPack(take(&mut self.pack).finish(&self.cipher).into());
        let server = Arc::clone(&self.server);
        self.upload = Some(thread::spawn(move || server.call(&request)));
        Ok(())
    }

    fn wait_for_upload(&mut self) -> Result {
        match self.upload.take() {
            Some(upload) => upload.join().expect("an upload does not panic").map(drop),
            None => Ok(()),
        }
    }
}

impl ChunkStore for ChunkWriter {
    fn has_chunks(&self, chunks: &[ChunkId]) -> bool {
        chunks.iter().all(|chunk| self.stored_chunks.contains(&Id::new(*chunk)))
    }

    fn add_file(&mut self, contents: &FileContents) -> Result<Vec<ChunkId>> {
        let mut chunks = Vec::new();

        let mut offset = 0;
        for hole in contents.find_holes(self.chunk_bytes)? {
            chunks.extend(self.add_data(contents, offset..hole.start)?);
            chunks.extend(self.add_hole(hole.end - hole.start)?);
            offset = hole.end;
        }

        chunks.extend(self.add_data(contents, offset..contents.bytes())?);
        Ok(chunks)
    }
}
