//! Makes `rustic_core` split, deduplicate, compress, encrypt and pack the contents of files.
//!
//! It gets numbered files in small directories. Its listings stay in this process, and only reveal
//! the chunks of each file.

use super::{
    backend::{BlobCatalog, ServerBackend},
    connection::ServerConnection,
};
use crate::{
    error::{Result, refused},
    repository::{COMPRESSION_LEVEL, Cipher, PACK_BYTES, new_config},
};
use parking_lot::Mutex;
use rustic_core::{
    BackupOptions, Credentials, KeyOptions, ParentOptions, ReadSource, ReadSourceEntry, Repository,
    RepositoryBackends, RepositoryOptions, RusticResult,
    repofile::{Chunker, ConfigFile, Metadata, Node, NodeType, SnapshotFile},
};
use std::{
    io::{self, Read},
    mem::take,
    path::PathBuf,
    sync::Arc,
};

const FILES_PER_DIRECTORY: usize = 1000;

type SourceFiles = Box<dyn Iterator<Item = Result<SourceFile>> + Send>;

pub(super) struct SourceFile {
    /// For errors.
    pub(super) name: String,
    /// Zero if it is unknown.
    pub(super) bytes: u64,
    pub(super) contents: Box<dyn Read + Send>,
}

pub(super) fn send_contents(
    server: &Arc<ServerConnection>,
    cipher: &Cipher,
    index_parts: u32,
    (chunker, chunk_bytes): (Chunker, usize),
    files: SourceFiles,
) -> Result<BlobCatalog> {
    let config = ConfigFile {
        chunker: Some(chunker),
        chunk_size: Some(chunk_bytes),
        chunk_min_size: Some(chunk_bytes),
        chunk_max_size: Some(8 * chunk_bytes),
        compression: Some(COMPRESSION_LEVEL),
        datapack_size_limit: Some(PACK_BYTES),
        // Each listing arrives at once.
        treepack_size_limit: Some(1),
        // The server checks each blob.
        extra_verify: Some(false),
        ..new_config()
    };

    let source = Source { server: server.clone(), files: Mutex::new(Some(files)) };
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
    .map_err(|error| refused(format!("could not pack the files: {}", error.display_log())))?;

    Ok(take(&mut backend.catalog.lock()))
}

struct Source {
    server: Arc<ServerConnection>,
    files: Mutex<Option<SourceFiles>>,
}

impl ReadSource for Source {
    type Open = SourceReader;
    type Iter = Box<dyn Iterator<Item = RusticResult<ReadSourceEntry<SourceReader>>> + Send>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        let server = self.server.clone();
        // With a random value in it, no listing has the ID of a chunk.
        let inode = rand::random();

        Box::new(self.files.lock().take().into_iter().flatten().enumerate().map(
            move |(number, file)| {
                let file = file.unwrap_or_else(|error| server.abort(error));
                let node = Node::new_node(
                    number.to_string().as_ref(),
                    NodeType::File,
                    Metadata { size: file.bytes, inode, ..Metadata::default() },
                );
                let path = format!("{}/{number}", number / FILES_PER_DIRECTORY).into();
                Ok(ReadSourceEntry {
                    path,
                    node,
                    open: Some(SourceReader { server: server.clone(), file }),
                })
            },
        ))
    }
}

/// Counts the progress, and fails the transfer at the first error.
struct SourceReader {
    server: Arc<ServerConnection>,
    file: SourceFile,
}

impl Read for SourceReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.contents.read(buffer);
        let count = count.unwrap_or_else(|error| {
            self.server.abort(refused(format!("could not read {}: {error}", self.file.name)))
        });

        self.server.progress.lock().done_bytes += count as u64;
        Ok(count)
    }
}
