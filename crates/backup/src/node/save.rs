//! Preloads a tree, and saves a frozen copy or a stream.

use super::{
    chunks::{ChunkWriter, FILE_CHUNK_BYTES, StoredBlobs},
    connection::ServerConnection,
    contents::send_stream,
    listings::ListingWriter,
};
use crate::{
    error::{Result, refused},
    messages::{Request, Response},
    repository::{TREE_ROOT, node_of},
};
use rustic_core::{
    Id,
    repofile::{Metadata, Node, NodeType},
};
use std::{
    ffi::OsStr,
    io::{Read, Write},
    os::unix::ffi::OsStrExt as _,
    path::Path,
    sync::Arc,
};
use swarm_backup_job::{FrozenCopy, PreloadOrder, Progress, Snapshot};
use swarm_protocol::volumes::VolumeError;
use swarm_types::Labels;
use swarm_volumes::{
    ChunkId, ChunkStore as _, FrozenContents, FrozenEntries, FrozenEntry, Preload,
};

/// Writes the next chunk cache to `output`.
pub(super) fn preload_tree(
    server: &Arc<ServerConnection>,
    order: &PreloadOrder,
    output: &mut dyn Write,
) -> Result<Snapshot> {
    let Response::Backup { cipher, index_parts } = server.call(&Request::BeginBackup)? else {
        return Err(VolumeError::unexpected_message());
    };
    let stored = StoredBlobs::read(server, &cipher, index_parts)?;

    let preload = Preload::prepare(order)?;
    server.progress.lock().expect("the lock is not poisoned").total_bytes = preload.changed_bytes;

    let mut chunks = ChunkWriter::new(server, cipher, stored.chunks, preload.data_bytes)?;
    preload.run(&mut chunks, output)?;
    chunks.finish()?;

    server.call(&Request::EndPreload)?.into_snapshot()
}

pub(super) fn save_tree(
    server: &Arc<ServerConnection>,
    copy: &FrozenCopy,
    labels: &Labels,
) -> Result<Snapshot> {
    let mut response = server.call(&Request::BeginBackup)?;
    while matches!(response, Response::Backup { .. }) {
        let tree = send_tree(server, response, copy)?;
        response = server.call(&Request::Commit { tree, labels: labels.clone() })?;
    }

    response.into_snapshot()
}

fn send_tree(server: &Arc<ServerConnection>, response: Response, copy: &FrozenCopy) -> Result<Id> {
    let Response::Backup { cipher, index_parts } = response else {
        return Err(VolumeError::unexpected_message());
    };

    let stored = StoredBlobs::read(server, &cipher, index_parts)?;
    let DataBytes { copied, preloaded } = DataBytes::of(copy)?;
    *server.progress.lock().expect("the lock is not poisoned") =
        Progress { done_bytes: 0, total_bytes: copied };

    let mut chunks = ChunkWriter::new(server, cipher.clone(), stored.chunks, copied + preloaded)?;
    let mut writer = ListingWriter::new(server, cipher, stored.trees);
    for frozen in FrozenEntries::open(copy)? {
        let frozen = frozen?;
        let path = Path::new(OsStr::from_bytes(&frozen.entry.path));
        let node = node_of(path.file_name().unwrap_or(TREE_ROOT.as_ref()), &frozen.entry);
        let mut node =
            node.map_err(|error| refused(format!("{}: {error}", display_path(&frozen))))?;

        if node.is_file() {
            node.meta.size = frozen.bytes;
            let ids = ensure_stored(&mut chunks, frozen.contents)
                .map_err(|error| error.at(&frozen.entry.path))?;
            node.content = Some(ids.into_iter().map(|id| Id::new(id).into()).collect());
            if frozen.links > 1 {
                node.meta = Metadata {
                    links: frozen.links,
                    device_id: frozen.device,
                    inode: frozen.inode,
                    ..node.meta
                };
            }
        }

        writer.add_node(path.iter().count(), node)?;
    }

    chunks.finish()?;
    writer.finish()
}

/// The size of the files of a copy, without their holes.
#[derive(Default)]
struct DataBytes {
    copied: u64,
    preloaded: u64,
}

impl DataBytes {
    fn of(copy: &FrozenCopy) -> Result<Self> {
        let mut bytes = Self::default();
        for frozen in FrozenEntries::open(copy)? {
            match frozen?.contents {
                FrozenContents::Copied(contents) => {
                    let holes = contents.find_holes(FILE_CHUNK_BYTES)?;
                    let hole_bytes: u64 = holes.iter().map(|hole| hole.end - hole.start).sum();
                    bytes.copied += contents.bytes() - hole_bytes;
                }
                FrozenContents::Preloaded { data_bytes, .. } => bytes.preloaded += data_bytes,
            }
        }
        Ok(bytes)
    }
}

fn ensure_stored(writer: &mut ChunkWriter, contents: FrozenContents) -> Result<Vec<ChunkId>> {
    match contents {
        FrozenContents::Copied(contents) => writer.add_file(&contents),
        FrozenContents::Preloaded { chunks, .. } if writer.has_chunks(&chunks) => Ok(chunks),
        // The file may have changed since the freeze. The next attempt preloads it again.
        FrozenContents::Preloaded { .. } => Err(lost_pack()),
    }
}

fn lost_pack() -> VolumeError {
    VolumeError::Interrupted("the repository lost a pack while the backup ran".to_owned())
}

fn display_path(frozen: &FrozenEntry) -> String {
    format!("/{}", String::from_utf8_lossy(&frozen.entry.path))
}

pub(super) fn save_stream(
    server: &Arc<ServerConnection>,
    name: &str,
    contents: Box<dyn Read + Send>,
    labels: Labels,
) -> Result<Snapshot> {
    let Response::Backup { cipher, index_parts } = server.call(&Request::BeginBackup)? else {
        return Err(VolumeError::unexpected_message());
    };

    let catalog = send_stream(server, &cipher, index_parts, name, contents)?;
    let chunks = catalog.chunks.ok_or_else(|| refused(format!("could not pack {name}")))?;

    let now = Some(rustic_core::jiff::Timestamp::now());
    let metadata = Metadata {
        mode: Some(0o644),
        mtime: now,
        atime: now,
        size: server.progress.lock().expect("the lock is not poisoned").done_bytes,
        ..Metadata::default()
    };

    let mut writer = ListingWriter::new(server, cipher, catalog.stored_trees);
    let node =
        Node { content: Some(chunks), ..Node::new_node(name.as_ref(), NodeType::File, metadata) };
    writer.add_node(0, node)?;

    match server.call(&Request::Commit { tree: writer.finish()?, labels })? {
        // The server asks for a second pass, but a stream can be read only once.
        Response::Backup { .. } => Err(lost_pack()),
        response => response.into_snapshot(),
    }
}
