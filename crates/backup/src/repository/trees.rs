//! Reads the listings of directories node by node, and finds the blobs that snapshots need.

use super::{
    cipher::Cipher,
    files::OpenRepository,
    index::{Index, Pack},
    listing::{invalid_tree, parse_listing},
    pack::{Blob, PACK_BYTES, check_pack, damaged_pack},
};
use crate::error::{Result, damaged, refused};
use bytes::Bytes;
use rustic_core::{
    Id,
    repofile::{BlobType, Node},
};
use std::{
    cell::RefCell,
    collections::{HashMap, VecDeque},
    os::unix::ffi::OsStrExt as _,
};

/// Keeps whole packs of listings, because a request for each directory would take too long. The
/// least recently used pack leaves first.
const CACHE_BYTES_MAX: usize = 32 << 20;
/// The levels of directories in a volume. This bounds the stack. No tree has a cycle, because a
/// listing names the hashes of its children.
const VOLUME_LEVELS_MAX: usize = 200;
/// The root of a snapshot, and the directory that stands for the volume.
const OUTER_LEVELS: usize = 2;
/// Directories with equal contents share a listing, so 40 listings that each name the next one
/// twice describe a trillion entries.
const SNAPSHOT_ENTRIES_MAX: u64 = 1 << 28;
/// A restore remembers the paths of files with several links. This suffices for about 20 million
/// such paths.
const LINK_TABLE_BYTES_MAX: u64 = 4 << 30;
const LINK_OVERHEAD_BYTES: u64 = 96;

pub(crate) struct TreeReader<'a> {
    pub(crate) repository: &'a OpenRepository,
    pub(crate) index: &'a Index,
    cache: RefCell<VecDeque<(Id, Bytes)>>,
}

impl<'a> TreeReader<'a> {
    pub(crate) fn new(repository: &'a OpenRepository, index: &'a Index) -> Self {
        Self { repository, index, cache: RefCell::default() }
    }

    pub(crate) fn visit_nodes(&self, tree: Id, visit: &mut dyn FnMut(Node) -> Result) -> Result {
        let position = self.index.require(BlobType::Tree, tree)?;
        let blob = &self.index.blobs[position];
        let pack = self.index.pack_of(position);

        let Some(contents) = blob.unseal(&self.repository.cipher, &self.read_sealed(pack, blob)?)
        else {
            self.repository.set_damage_mark(pack.id, true)?;
            return Err(damaged_pack(pack.id));
        };

        parse_listing(tree, &contents, visit)
    }

    /// Returns the only node in the root of a snapshot.
    pub(crate) fn read_top_node(&self, tree: Id) -> Result<Node> {
        let mut top = None;
        self.visit_nodes(tree, &mut |node| {
            if top.replace(node).is_none() { Ok(()) } else { Err(invalid_tree(tree)) }
        })?;
        top.ok_or_else(|| invalid_tree(tree))
    }

    fn read_sealed(&self, pack: &Pack, blob: &Blob) -> Result<Bytes> {
        if pack.bytes > 2 * u64::from(PACK_BYTES) || blob.range().end as u64 > pack.bytes {
            return pack.read(self.repository, blob.range());
        }

        let mut cache = self.cache.borrow_mut();
        let position = cache.iter().position(|(id, _)| *id == pack.id);
        let data = match position.and_then(|at| cache.remove(at)) {
            Some((_, data)) => data,
            None => pack.read(self.repository, 0..pack.bytes as usize)?,
        };

        cache.push_front((pack.id, data.clone()));
        while cache.iter().map(|(_, data)| data.len()).sum::<usize>() > CACHE_BYTES_MAX {
            cache.pop_back();
        }

        Ok(data.slice(blob.range()))
    }
}

/// Visits the nodes of all listings in a pack.
pub(crate) fn visit_packed_nodes(
    cipher: &Cipher,
    pack: &[u8],
    visit: &mut dyn FnMut(Node) -> Result,
) -> Result {
    for blob in check_pack(cipher, pack).ok_or_else(|| damaged("a new pack is invalid"))? {
        let contents =
            blob.unseal(cipher, &pack[blob.range()]).ok_or_else(|| invalid_tree(blob.id))?;
        parse_listing(blob.id, &contents, visit)?;
    }
    Ok(())
}

#[derive(Clone, Copy, Default)]
pub(crate) struct TreeTotals {
    pub(crate) files: u64,
    pub(crate) bytes: u64,
    levels: usize,
    /// Files and directories.
    entries: u64,
    /// The files with several links, and the memory for their paths.
    linked_files: u64,
    link_table_bytes: u64,
}

impl TreeTotals {
    /// Fails for a tree that no restore may expand. A cleanup does not ask, because it reads each
    /// listing only once.
    pub(crate) fn check_limits(&self) -> Result {
        if self.entries > SNAPSHOT_ENTRIES_MAX {
            return Err(refused(format!(
                "the snapshot has more than {SNAPSHOT_ENTRIES_MAX} entries"
            )));
        }
        if self.link_table_bytes > LINK_TABLE_BYTES_MAX {
            return Err(refused(format!(
                "the paths of the hard links in the snapshot exceed {LINK_TABLE_BYTES_MAX} bytes"
            )));
        }
        Ok(())
    }

    fn of_file(node: &Node) -> Self {
        let linked_files = u64::from(node.meta.links > 1);
        Self {
            files: 1,
            bytes: node.meta.size,
            linked_files,
            link_table_bytes: linked_files * LINK_OVERHEAD_BYTES,
            ..Self::default()
        }
    }

    fn add_child(&mut self, name: &[u8], child: Self) {
        self.files = self.files.saturating_add(child.files);
        self.bytes = self.bytes.saturating_add(child.bytes);
        self.levels = self.levels.max(child.levels + 1);
        self.entries = self.entries.saturating_add(child.entries).saturating_add(1);

        // The name and a separator are part of each path below it.
        let name_bytes = child.linked_files.saturating_mul(name.len() as u64 + 1);
        self.linked_files = self.linked_files.saturating_add(child.linked_files);
        self.link_table_bytes =
            self.link_table_bytes.saturating_add(child.link_table_bytes).saturating_add(name_bytes);
    }
}

/// Proves that trees are well-formed and that the index has all their blobs. Reads a shared
/// directory once.
pub(crate) struct TreeScan<'a> {
    reader: &'a TreeReader<'a>,
    totals: HashMap<Id, TreeTotals>,
    /// For each position in the index.
    is_needed: Vec<bool>,
}

impl<'a> TreeScan<'a> {
    pub(crate) fn new(reader: &'a TreeReader<'a>) -> Self {
        Self { reader, totals: HashMap::new(), is_needed: vec![false; reader.index.blobs.len()] }
    }

    pub(crate) fn add_root(&mut self, tree: Id) -> Result<TreeTotals> {
        self.add_tree(tree, OUTER_LEVELS + VOLUME_LEVELS_MAX)
    }

    pub(crate) fn needed_blobs(&self, pack: &Pack) -> impl Iterator<Item = &Blob> {
        pack.blobs
            .clone()
            .filter(|position| self.is_needed[*position])
            .map(|position| &self.reader.index.blobs[position])
    }

    pub(crate) fn needs(&self, pack: &Pack) -> bool {
        self.needed_blobs(pack).next().is_some()
    }

    /// Returns the size of the file.
    fn add_contents(&mut self, node: &Node) -> Result<u64> {
        node.content.iter().flatten().map(|id| self.add_blob(BlobType::Data, **id)).sum()
    }

    fn add_blob(&mut self, kind: BlobType, id: Id) -> Result<u64> {
        let position = self.reader.index.require(kind, id)?;
        self.is_needed[position] = true;
        Ok(self.reader.index.blobs[position].plain_bytes())
    }

    fn add_tree(&mut self, tree: Id, levels_max: usize) -> Result<TreeTotals> {
        match self.totals.get(&tree) {
            Some(totals) if totals.levels <= levels_max => return Ok(*totals),
            None if levels_max > 0 => self.add_blob(BlobType::Tree, tree)?,
            _ => {
                return Err(refused(format!(
                    "the snapshot has more than {VOLUME_LEVELS_MAX} levels of directories"
                )));
            }
        };

        let mut totals = TreeTotals { levels: 1, ..TreeTotals::default() };
        let mut previous_name = Vec::new();
        self.reader.visit_nodes(tree, &mut |node| {
            let name = node.name().as_bytes().to_vec();
            let is_in_order = name > previous_name;
            let is_forbidden =
                matches!(&name[..], b"." | b"..") || name.contains(&b'/') || name.contains(&0);
            if !is_in_order || is_forbidden {
                return Err(invalid_tree(tree));
            }

            let child = match node.subtree {
                Some(subtree) if node.is_dir() => self.add_tree(*subtree, levels_max - 1)?,
                None if node.is_special() => TreeTotals { files: 1, ..TreeTotals::default() },
                None if node.is_file() && self.add_contents(&node)? == node.meta.size => {
                    TreeTotals::of_file(&node)
                }
                _ => return Err(invalid_tree(tree)),
            };

            totals.add_child(&name, child);
            previous_name = name;
            Ok(())
        })?;

        self.totals.insert(tree, totals);
        Ok(totals)
    }
}
