//! Reads the listings of directories node by node, and finds the blobs that snapshots need.

use super::{
    cipher::Cipher,
    files::OpenRepository,
    index::{Index, Pack},
    pack::{Blob, BlobContents, PACK_BYTES, check_pack, damaged_pack, decompress},
};
use crate::error::{Result, damaged};
use bytes::Bytes;
use rustic_core::{
    Id,
    repofile::{BlobType, Node},
};
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use std::{
    cell::RefCell,
    collections::{HashMap, VecDeque},
    fmt,
    io::BufReader,
    os::unix::ffi::OsStrExt as _,
};

/// Keeps whole packs of listings, because a request for each directory would take too long. The least recently used pack leaves first.
const CACHE_BYTES_MAX: usize = 32 << 20;
/// Bounds the stack. A volume has at most 200 levels.
const DEPTH_MAX: usize = 202;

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
        let Some(contents) = blob.unseal(&self.repository.cipher, &self.read_sealed(pack, blob)?) else {
            self.repository.set_damage_mark(pack.id, true)?;
            return Err(damaged_pack(pack.id));
        };
        parse_nodes(tree, contents, visit)
    }

    /// Returns the only node in the root of a snapshot.
    pub(crate) fn read_top_node(&self, tree: Id) -> Result<Node> {
        let mut top = None;
        self.visit_nodes(tree, &mut |node| if top.replace(node).is_none() { Ok(()) } else { Err(invalid_tree(tree)) })?;
        top.ok_or_else(|| invalid_tree(tree))
    }

    fn read_sealed(&self, pack: &Pack, blob: &Blob) -> Result<Bytes> {
        if pack.bytes > 2 * u64::from(PACK_BYTES) || blob.range().end as u64 > pack.bytes {
            return pack.read(self.repository, blob.range());
        }
        let mut cache = self.cache.borrow_mut();
        let data = match cache.iter().position(|(id, _)| *id == pack.id).and_then(|at| cache.remove(at)) {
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
pub(crate) fn visit_packed_nodes(cipher: &Cipher, pack: &[u8], visit: &mut dyn FnMut(Node) -> Result) -> Result {
    for blob in check_pack(cipher, pack).ok_or_else(|| damaged("a new pack is invalid"))? {
        parse_nodes(blob.id, blob.unseal(cipher, &pack[blob.range()]).ok_or_else(|| invalid_tree(blob.id))?, visit)?;
    }
    Ok(())
}

fn parse_nodes(tree: Id, contents: BlobContents, visit: &mut dyn FnMut(Node) -> Result) -> Result {
    let mut visitor = NodeVisitor { visit, outcome: Ok(()) };
    let parsed = match &contents {
        BlobContents::Plain(json) => serde_json::Deserializer::from_slice(json).deserialize_map(&mut visitor),
        BlobContents::Compressed(data) => {
            serde_json::Deserializer::from_reader(BufReader::new(decompress(data)?)).deserialize_map(&mut visitor)
        }
    };
    visitor.outcome.and(parsed.map_err(|_| invalid_tree(tree)))
}

fn invalid_tree(tree: Id) -> swarm_volumes::VolumeError {
    damaged(format!("the directory listing {tree} is invalid"))
}

/// Parses `{"nodes": [...]}`.
struct NodeVisitor<'a> {
    visit: &'a mut dyn FnMut(Node) -> Result,
    outcome: Result,
}

impl<'de> Visitor<'de> for &mut NodeVisitor<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a tree")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> std::result::Result<(), A::Error> {
        map.next_key::<String>()?.filter(|key| key == "nodes").ok_or_else(|| de::Error::missing_field("nodes"))?;
        map.next_value_seed(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut nodes: A) -> std::result::Result<(), A::Error> {
        while self.outcome.is_ok()
            && let Some(node) = nodes.next_element()?
        {
            self.outcome = (self.visit)(node);
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for &mut NodeVisitor<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> std::result::Result<(), D::Error> {
        deserializer.deserialize_seq(self)
    }
}

#[derive(Clone, Copy, Default)]
pub(crate) struct TreeTotals {
    pub(crate) files: u64,
    pub(crate) bytes: u64,
    levels: usize,
}

/// Proves that trees are well-formed and that the index has all their blobs. Reads a shared directory once.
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
        self.add_tree(tree, DEPTH_MAX)
    }

    pub(crate) fn needed_blobs(&self, pack: &Pack) -> impl Iterator<Item = &Blob> {
        pack.blobs.clone().filter(|position| self.is_needed[*position]).map(|position| &self.reader.index.blobs[position])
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
            _ => return Err(invalid_tree(tree)),
        };
        let mut totals = TreeTotals { levels: 1, ..TreeTotals::default() };
        let mut previous_name = Vec::new();
        self.reader.visit_nodes(tree, &mut |node| {
            let name = node.name().as_bytes().to_vec();
            if name <= previous_name || matches!(&name[..], b"." | b"..") || name.contains(&b'/') || name.contains(&0) {
                return Err(invalid_tree(tree));
            }
            previous_name = name;
            let child = match node.subtree {
                Some(subtree) if node.is_dir() => self.add_tree(*subtree, levels_max - 1)?,
                None if node.is_special() => TreeTotals { files: 1, bytes: 0, levels: 0 },
                None if node.is_file() && self.add_contents(&node)? == node.meta.size => {
                    TreeTotals { files: 1, bytes: node.meta.size, levels: 0 }
                }
                _ => return Err(invalid_tree(tree)),
            };
            totals.files = totals.files.saturating_add(child.files);
            totals.bytes = totals.bytes.saturating_add(child.bytes);
            totals.levels = totals.levels.max(child.levels + 1);
            Ok(())
        })?;
        self.totals.insert(tree, totals);
        Ok(totals)
    }
}
