//! Saves a frozen copy or a stream: first the contents, then the listings.
//!
//! Each backup reads all contents, because the times of a file do not reveal every write.

use super::{
    connection::ServerConnection,
    contents::{SourceFile, send_contents},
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
use swarm_volumes::{
    FrozenCopy, FrozenEntry, Labels, VolumeError,
    backup::{Progress, Snapshot},
};

/// A database changes pages in place. With restic's chunks of about 1 MiB, its backups would be three times as large.
const FILE_CHUNK_BYTES: usize = 64 << 10;
/// Larger volumes get larger chunks, so that the index takes less memory. The backup that passes this size saves all data again.
const LARGE_VOLUME_BYTES: u64 = 64 << 30;
const LARGE_CHUNK_BYTES: usize = 1 << 20;
/// The contents of a stream shift, so they define the boundaries. This is the least size of a chunk, and half the average.
const STREAM_CHUNK_BYTES: usize = 256 << 10;

pub(super) fn save_tree(server: &Arc<ServerConnection>, copy: &FrozenCopy, labels: &Labels) -> Result<Snapshot> {
    let mut response = server.call(&Request::BeginBackup)?;
    while matches!(response, Response::Backup { .. }) {
        response = server.call(&Request::Commit { tree: send_tree(server, response, copy)?, labels: labels.clone() })?;
    }
    response.into_snapshot()
}

fn send_tree(server: &Arc<ServerConnection>, response: Response, copy: &FrozenCopy) -> Result<Id> {
    let Response::Backup { cipher, index_parts } = response else { return Err(VolumeError::unexpected_message()) };
    *server.progress.lock() = Progress { done_bytes: 0, total_bytes: copy.bytes };
    let chunk_bytes = if copy.bytes > LARGE_VOLUME_BYTES { LARGE_CHUNK_BYTES } else { FILE_CHUNK_BYTES };
    let files = copy.entries()?.filter(|frozen| !matches!(frozen, Ok(FrozenEntry { bytes: 0, .. }))).map(|frozen| {
        frozen.map(|frozen| SourceFile { name: display_path(&frozen), bytes: frozen.bytes, contents: Box::new(frozen.contents) })
    });
    let mut catalog = send_contents(server, &cipher, index_parts, (Chunker::FixedSize, chunk_bytes), Box::new(files))?;
    let mut writer = ListingWriter::new(server, cipher, catalog.stored_trees);
    for frozen in copy.entries()? {
        let frozen = frozen?;
        let path = Path::new(OsStr::from_bytes(&frozen.entry.path));
        let node = node_of(path.file_name().unwrap_or(TREE_ROOT.as_ref()), &frozen.entry);
        let mut node = node.map_err(|error| refused(format!("{}: {error}", display_path(&frozen))))?;
        if node.is_file() {
            node.meta.size = frozen.bytes;
            node.content = Some(if frozen.bytes == 0 { Vec::new() } else { catalog.chunk_lists.take_next()? });
            if frozen.links > 1 {
                node.meta = Metadata { links: frozen.links, device_id: frozen.device, inode: frozen.inode, ..node.meta };
            }
        }
        writer.add_node(path.iter().count(), node)?;
    }
    drop(catalog.chunk_lists);
    writer.finish()
}

fn display_path(frozen: &FrozenEntry) -> String {
    format!("/{}", String::from_utf8_lossy(&frozen.entry.path))
}

pub(super) fn save_stream(server: &Arc<ServerConnection>, name: &str, contents: Box<dyn Read + Send>, labels: Labels) -> Result<Snapshot> {
    let Response::Backup { cipher, index_parts } = server.call(&Request::BeginBackup)? else {
        return Err(VolumeError::unexpected_message());
    };
    let files = std::iter::once(Ok(SourceFile { name: name.to_owned(), bytes: 0, contents }));
    let mut catalog = send_contents(server, &cipher, index_parts, (Chunker::Rabin, STREAM_CHUNK_BYTES), Box::new(files))?;
    let now = Some(jiff::Timestamp::now());
    let metadata = Metadata { mode: Some(0o644), mtime: now, atime: now, size: server.progress.lock().done_bytes, ..Metadata::default() };
    let mut writer = ListingWriter::new(server, cipher, catalog.stored_trees);
    writer
        .add_node(0, Node { content: Some(catalog.chunk_lists.take_next()?), ..Node::new_node(name.as_ref(), NodeType::File, metadata) })?;
    match server.call(&Request::Commit { tree: writer.finish()?, labels })? {
        Response::Backup { .. } => Err(VolumeError::Interrupted("the repository lost a pack while the backup ran".to_owned())),
        response => response.into_snapshot(),
    }
}
