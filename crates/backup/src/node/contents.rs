//! Makes `rustic_core` split, deduplicate, compress, encrypt and pack a stream.
//!
//! It gets the stream as the only file. Its listing stays in this process, and only reveals the
//! chunks.

use super::{
    backend::{BlobCatalog, ServerBackend},
    connection::ServerConnection,
};
use crate::{
    error::{Result, refused},
    repository::{COMPRESSION_LEVEL, Cipher, PACK_BYTES, new_config},
};
use rustic_core::{
    BackupOptions, Credentials, KeyOptions, ParentOptions, ReadSource, ReadSourceEntry, Repository,
    RepositoryBackends, RepositoryOptions, RusticResult,
    repofile::{Chunker, ConfigFile, Metadata, Node, NodeType, SnapshotFile},
};
use std::{
    io::{self, Read},
    iter,
    mem::take,
    path::PathBuf,
    sync::{Arc, Mutex},
};

/// The contents of a stream shift, so they define the boundaries. This is the least size of a
/// chunk, and half the average.
const STREAM_CHUNK_BYTES: usize = 256 << 10;

pub(super) fn send_stream(
    server: &Arc<ServerConnection>,
    cipher: &Cipher,
    index_parts: u32,
    name: &str,
    contents: Box<dyn Read + Send>,
) -> Result<BlobCatalog> {
    let config = ConfigFile {
        chunker: Some(Chunker::Rabin),
        chunk_size: Some(STREAM_CHUNK_BYTES),
        chunk_min_size: Some(STREAM_CHUNK_BYTES),
        chunk_max_size: Some(8 * STREAM_CHUNK_BYTES),
        compression: Some(COMPRESSION_LEVEL),
        datapack_size_limit: Some(PACK_BYTES),
        // The server checks each blob.
        extra_verify: Some(false),
        ..new_config()
    };

    let reader = SourceReader { server: server.clone(), name: name.to_owned(), contents };
    let source = Source(Mutex::new(Some(reader)));
    let backend = Arc::new(ServerBackend {
        server: server.clone(),
        cipher: cipher.clone(),
        index_parts,
        catalog: Mutex::default(),
    });
    let options = BackupOptions::default().parent_opts(ParentOptions::default().force(true));

    Repository::new(
        &RepositoryOptions::default().no_cache(true),
        &RepositoryBackends::new(backend.clone(), None),
    )
    .and_then(|repository| {
        repository.init_with_config(
            &Credentials::Masterkey(cipher.master_key()),
            &KeyOptions::default(),
            config,
        )
    })
    .and_then(Repository::to_indexed_ids)
    .and_then(|repository| {
        repository.archive(&options, &source, SnapshotFile::default(), &[PathBuf::new()])
    })
    .map_err(|error| refused(format!("could not pack {name}: {}", error.display_log())))?;

    Ok(take(&mut backend.catalog.lock().expect("the lock is not poisoned")))
}

struct Source(Mutex<Option<SourceReader>>);

impl ReadSource for Source {
    type Open = SourceReader;
    type Iter = iter::Once<RusticResult<ReadSourceEntry<SourceReader>>>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        // `rustic_core` packs each ID once, whatever its type. With a random value in it, the
        // listing does not have the ID of a chunk.
        let metadata = Metadata { inode: rand::random(), ..Metadata::default() };
        let node = Node::new_node("stream".as_ref(), NodeType::File, metadata);

        iter::once(Ok(ReadSourceEntry {
            path: "stream".into(),
            node,
            open: self.0.lock().expect("the lock is not poisoned").take(),
        }))
    }
}

/// Counts the progress, and fails the transfer at the first error.
struct SourceReader {
    server: Arc<ServerConnection>,
    name: String,
    contents: Box<dyn Read + Send>,
}

impl Read for SourceReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.contents.read(buffer);
        let count = count.unwrap_or_else(|error| {
            self.server.abort(refused(format!("could not read {}: {error}", self.name)))
        });

        self.server.progress.lock().expect("the lock is not poisoned").done_bytes += count as u64;
        Ok(count)
    }
}
