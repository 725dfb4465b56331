//! Sends one snapshot to a node. The chunks stay compressed and encrypted, and the node checks
//! them.

use super::connection::NodeConnection;
use crate::{
    error::{Result, refused},
    messages::{Request, Response, RestoreItem},
    repository::{Index, OpenRepository, TreeReader, TreeScan, ZeroChunk, entry_of},
};
use rustic_core::repofile::{BlobType, Node};
use std::{collections::HashMap, mem::take, ops::Range, os::unix::ffi::OsStrExt as _};
use swarm_backup_job::Snapshot;
use swarm_protocol::volumes::{Kind, VolumeError};

/// The chunks of a batch that lie together in a pack are read with one request.
const BATCH_BYTES: usize = 8 << 20;
const ITEM_OVERHEAD_BYTES: usize = 256;
/// Reading this much unneeded data is faster than another request.
const GAP_BYTES_MAX: usize = 512 << 10;
const WHOLE_FILE: Range<u64> = 0..u64::MAX;

pub(super) fn send_snapshot(
    repository: &OpenRepository,
    node: &NodeConnection<'_>,
    id: &str,
    range: Option<Range<u64>>,
) -> Result<Snapshot> {
    let stored = repository.find_snapshot(id)?;
    let index = Index::load_for(repository, &[stored.tree])?;
    let reader = TreeReader::new(repository, &index);
    let top = reader.read_top_node(stored.tree)?;
    if range.is_some() && !top.is_file() {
        return Err(refused("the snapshot has a directory, not a stream"));
    }

    // The walk below trusts the names, the depth and the size of the tree. Another writer than a
    // leader may have stored the snapshot.
    if range.is_none() {
        TreeScan::new(&reader).add_root(stored.tree)?.check_limits()?;
    }

    node.respond(Ok(Response::Restore {
        cipher: repository.cipher.clone(),
        snapshot: stored.snapshot.clone(),
    }))?;

    let mut sender = ItemSender {
        reader: &reader,
        node,
        // A stream has no holes.
        sends_holes: range.is_none(),
        batch: Batch::default(),
        linked_files: HashMap::new(),
    };
    match range {
        Some(range) => sender.add_chunks(&top, &range)?,
        None => sender.add_node(if top.is_dir() { b"" } else { top.name.as_bytes() }, &top)?,
    }

    sender.batch.items.push(RestoreItem::End);
    sender.send_batch()?;

    if matches!(node.receive()?, Request::End(Ok(()))) {
        Ok(stored.snapshot)
    } else {
        Err(VolumeError::unexpected_message())
    }
}

struct ItemSender<'a> {
    reader: &'a TreeReader<'a>,
    node: &'a NodeConnection<'a>,
    sends_holes: bool,
    batch: Batch,
    /// The first path of each file with several links, by device and inode.
    linked_files: HashMap<(u64, u64), Vec<u8>>,
}

#[derive(Default)]
struct Batch {
    items: Vec<RestoreItem>,
    /// For each chunk, its position in the index and its position in `items`.
    chunks: Vec<(usize, usize)>,
    bytes: usize,
}

impl ItemSender<'_> {
    fn add_node(&mut self, path: &[u8], node: &Node) -> Result {
        if node.is_file() && node.meta.links > 1 {
            let original = self
                .linked_files
                .entry((node.meta.device_id, node.meta.inode))
                .or_insert_with(|| path.to_vec())
                .clone();
            if original != path {
                let bytes = path.len() + original.len();
                return self.add_item(
                    RestoreItem::HardLink { path: path.to_vec().into(), original: original.into() },
                    bytes,
                );
            }
        }

        let entry = entry_of(path, node);
        let xattr_bytes: usize =
            entry.attributes.xattrs.iter().map(|(name, value)| name.len() + value.len()).sum();
        let target_bytes = if let Kind::Symlink(target) = &entry.kind { target.len() } else { 0 };
        self.add_item(
            RestoreItem::Entry { entry, bytes: node.meta.size },
            path.len() + xattr_bytes + target_bytes,
        )?;

        if node.is_file() {
            return self.add_chunks(node, &WHOLE_FILE);
        }

        let Some(tree) = node.subtree else { return Ok(()) };
        let separator: &[u8] = if path.is_empty() { b"" } else { b"/" };
        self.reader.visit_nodes(*tree, &mut |child| {
            self.add_node(&[path, separator, child.name().as_bytes()].concat(), &child)
        })
    }

    fn add_chunks(&mut self, node: &Node, selection: &Range<u64>) -> Result {
        let index = self.reader.index;
        let mut start = 0;
        for id in node.content.iter().flatten() {
            let position = index.require(BlobType::Data, **id)?;
            let blob = index.blobs[position];
            let within_chunk =
                |offset: u64| offset.saturating_sub(start).min(blob.plain_bytes()) as usize;
            let range = within_chunk(selection.start)..within_chunk(selection.end);
            start += blob.plain_bytes();

            if self.sends_holes && ZeroChunk::matches(&blob) {
                self.add_hole(blob.plain_bytes())?;
            } else if !range.is_empty() {
                self.batch.chunks.push((position, self.batch.items.len()));
                let chunk = RestoreItem::Chunk {
                    blob,
                    pack: index.pack_of(position).id,
                    sealed: Vec::new().into(),
                    range,
                };
                self.add_item(chunk, blob.length as usize)?;
            }
        }
        Ok(())
    }

    /// The entry of a file precedes its contents, so a hole at the end of the batch belongs to the
    /// same file.
    fn add_hole(&mut self, bytes: u64) -> Result {
        if let Some(RestoreItem::Hole(earlier_bytes)) = self.batch.items.last_mut() {
            *earlier_bytes += bytes;
            return Ok(());
        }

        self.add_item(RestoreItem::Hole(bytes), 0)
    }

    fn add_item(&mut self, item: RestoreItem, bytes: usize) -> Result {
        self.batch.items.push(item);
        self.batch.bytes += bytes + ITEM_OVERHEAD_BYTES;
        if self.batch.bytes >= BATCH_BYTES { self.send_batch() } else { Ok(()) }
    }

    /// Reads the chunks while the node writes those of the previous batch.
    fn send_batch(&mut self) -> Result {
        let Batch { mut items, mut chunks, .. } = take(&mut self.batch);
        let index = self.reader.index;
        let range_of = |position: usize| index.blobs[position].range();

        chunks.sort_unstable();
        let runs = chunks.chunk_by(|&(left, _), &(right, _)| {
            index.pack_of(left).blobs.contains(&right)
                && range_of(right).start <= range_of(left).end + GAP_BYTES_MAX
        });

        for run in runs {
            let (first, _) = run[0];
            let (last, _) = run[run.len() - 1];
            let start = range_of(first).start;
            let data =
                index.pack_of(first).read(self.reader.repository, start..range_of(last).end)?;

            for (_, item) in run {
                if let RestoreItem::Chunk { blob, sealed, .. } = &mut items[*item] {
                    sealed.extend_from_slice(
                        &data[blob.range().start - start..blob.range().end - start],
                    );
                }
            }
        }

        let Request::ReadItems = self.node.receive()? else {
            return Err(VolumeError::unexpected_message());
        };
        self.node.respond(Ok(Response::Items(items)))
    }
}
