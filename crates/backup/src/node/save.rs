//! Saves a frozen copy or a stream: first the contents, then the listings.
//!
//! Each backup reads all contents except holes, because the times of a file do not reveal every
//! write.

use super::{
    connection::ServerConnection,
    contents::{SourceFile, send_contents},
    holes::ChunkLayout,
    listings::ListingWriter,
};
use crate::{
    error::{Result, refused},
    messages::{Request, Response},
    repository::{TREE_ROOT, node_of},
};
use rustic_core::{
    Id,
    repofile::{Chunker, Metadata, Node, NodeType},
};
use std::{ffi::OsStr, io::Read, os::unix::ffi::OsStrExt as _, path::Path, sync::Arc};
use swarm_backup_job::{FrozenCopy, Progress, Snapshot};
use swarm_protocol::volumes::VolumeError;
use swarm_types::Labels;
use swarm_volumes::{FrozenEntries, FrozenEntry};

/// The contents of a stream shift, so they define the boundaries. This is the least size of a
/// chunk, and half the average.
const STREAM_CHUNK_BYTES: usize = 256 << 10;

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

    let layout = Arc::new(ChunkLayout::of(copy)?);
    *server.progress.lock() = Progress { done_bytes: 0, total_bytes: layout.data_bytes };
    layout.send_zero_chunks(server, &cipher, index_parts)?;

    let files = FrozenEntries::open(copy)?.enumerate().filter_map({
        let layout = Arc::clone(&layout);
        move |(position, frozen)| {
            frozen.map(|frozen| select_data(frozen, position, &layout)).transpose()
        }
    });
    let mut catalog = send_contents(
        server,
        &cipher,
        index_parts,
        (Chunker::FixedSize, layout.chunk_bytes as usize),
        Box::new(files),
    )?;

    let mut writer = ListingWriter::new(server, cipher, catalog.stored_trees);
    for (position, frozen) in FrozenEntries::open(copy)?.enumerate() {
        let frozen = frozen?;
        let path = Path::new(OsStr::from_bytes(&frozen.entry.path));
        let node = node_of(path.file_name().unwrap_or(TREE_ROOT.as_ref()), &frozen.entry);
        let mut node =
            node.map_err(|error| refused(format!("{}: {error}", display_path(&frozen))))?;

        if node.is_file() {
            node.meta.size = frozen.bytes;
            let has_data = !layout.list_data(position, frozen.bytes).is_empty();
            let data_chunks = if has_data { catalog.chunk_lists.take_next()? } else { Vec::new() };
            node.content = Some(layout.insert_holes(position, data_chunks));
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

    drop(catalog.chunk_lists);
    writer.finish()
}

/// Returns `None` for an entry without data.
fn select_data(
    mut frozen: FrozenEntry,
    position: usize,
    layout: &ChunkLayout,
) -> Option<SourceFile> {
    let extents = layout.list_data(position, frozen.bytes);
    if extents.is_empty() {
        return None;
    }

    frozen.contents.select(&extents);
    let bytes = extents.iter().map(|extent| extent.end - extent.start).sum();
    Some(SourceFile { name: display_path(&frozen), bytes, contents: Box::new(frozen.contents) })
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

    let files = std::iter::once(Ok(SourceFile { name: name.to_owned(), bytes: 0, contents }));
    let mut catalog = send_contents(
        server,
        &cipher,
        index_parts,
        (Chunker::Rabin, STREAM_CHUNK_BYTES),
        Box::new(files),
    )?;

    let now = Some(jiff::Timestamp::now());
    let metadata = Metadata {
        mode: Some(0o644),
        mtime: now,
        atime: now,
        size: server.progress.lock().done_bytes,
        ..Metadata::default()
    };

    let mut writer = ListingWriter::new(server, cipher, catalog.stored_trees);
    let content = Some(catalog.chunk_lists.take_next()?);
    let node = Node { content, ..Node::new_node(name.as_ref(), NodeType::File, metadata) };
    writer.add_node(0, node)?;

    match server.call(&Request::Commit { tree: writer.finish()?, labels })? {
        // The server asks for a second pass, but a stream can be read only once.
        Response::Backup { .. } => Err(VolumeError::Interrupted(
            "the repository lost a pack while the backup ran".to_owned(),
        )),
        response => response.into_snapshot(),
    }
}
