//! Parses the listing of one directory, `{"nodes": [...]}`, node by node.
//!
//! A node has the key of its repository, so it can store 130 kB of zstd that expand to one file
//! name of 4 GB. The leader reads that listing before it accepts the snapshot. The parser therefore
//! bounds the text of each node, and counts the chunks of a file separately.

use super::{cipher::decompress, pack::BlobContents};
use crate::error::{Result, damaged, refused};
use rustic_core::{DataId, Id, repofile::Node};
use serde::{
    Deserialize as _,
    de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor},
};
use serde_json::{Map, Value};
use std::{
    cell::Cell,
    fmt,
    io::{BufReader, Read},
    os::unix::ffi::OsStrExt as _,
};
use swarm_protocol::volumes::VolumeError;
use swarm_types::read_limit::ReadLimit;

/// Limits the text of a node without its chunks. The extended attributes of a volume's file take at
/// most 1.4 MB of it.
const NODE_BYTES_MAX: u64 = 2 << 20;
/// Linux allows 255 bytes on most file systems, and 1024 with FUSE.
const NAME_BYTES_MAX: usize = 1024;
/// The IDs take 512 MiB of memory. With chunks of 1 MiB this is the largest file of ext4.
const FILE_CHUNKS_MAX: usize = 16 << 20;
/// An ID, its quotes and a comma.
const CHUNK_ID_TEXT_BYTES: u64 = 67;

/// Visits the nodes in their order, and stops at the first error.
pub(super) fn parse_listing(
    tree: Id,
    contents: &BlobContents,
    visit: &mut dyn FnMut(Node) -> Result,
) -> Result {
    match contents {
        BlobContents::Plain(json) => parse_json(tree, &mut json.as_slice(), FILE_CHUNKS_MAX, visit),
        BlobContents::Compressed(data) => {
            parse_json(tree, &mut decompress(data)?, FILE_CHUNKS_MAX, visit)
        }
    }
}

pub(super) fn invalid_tree(tree: Id) -> VolumeError {
    damaged(format!("the directory listing {tree} is invalid"))
}

fn parse_json(
    tree: Id,
    json: &mut dyn Read,
    chunks_max: usize,
    visit: &mut dyn FnMut(Node) -> Result,
) -> Result {
    let text_limit = ReadLimit::new("the description of a file", NODE_BYTES_MAX);
    let limits =
        NodeLimits { text: &text_limit, chunks_max, has_too_many_chunks: Cell::new(false) };
    let mut visitor = ListingVisitor { limits: &limits, visit, outcome: Ok(()) };

    // The buffer reads ahead, so the limit is exact only to a few kilobytes.
    let input = BufReader::new(text_limit.wrap(json));
    let parsed = serde_json::Deserializer::from_reader(input).deserialize_map(&mut visitor);

    // Each of these causes also fails the parser, whose own error says less.
    visitor.outcome?;
    text_limit.check()?;
    if limits.has_too_many_chunks.get() {
        return Err(refused(format!("a file has more than {chunks_max} chunks")));
    }
    parsed.map_err(|_| invalid_tree(tree))
}

struct NodeLimits<'a> {
    text: &'a ReadLimit,
    chunks_max: usize,
    has_too_many_chunks: Cell<bool>,
}

struct ListingVisitor<'a> {
    limits: &'a NodeLimits<'a>,
    visit: &'a mut dyn FnMut(Node) -> Result,
    outcome: Result,
}

impl<'de> Visitor<'de> for &mut ListingVisitor<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a tree")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> std::result::Result<(), A::Error> {
        match map.next_key::<String>()?.as_deref() {
            Some("nodes") => map.next_value_seed(self),
            _ => Err(de::Error::missing_field("nodes")),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut nodes: A) -> std::result::Result<(), A::Error> {
        while self.outcome.is_ok()
            && let Some(node) = nodes.next_element_seed(NodeVisitor(self.limits))?
        {
            self.limits.text.restart();
            self.outcome = if node.name().as_bytes().len() > NAME_BYTES_MAX {
                Err(refused(format!("the name of a file exceeds {NAME_BYTES_MAX} bytes")))
            } else {
                (self.visit)(node)
            };
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for &mut ListingVisitor<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(
        self,
        deserializer: D,
    ) -> std::result::Result<(), D::Error> {
        deserializer.deserialize_seq(self)
    }
}

/// Reads the chunks of a node itself, and leaves the other fields to `rustic_core`.
struct NodeVisitor<'a>(&'a NodeLimits<'a>);

impl<'de> Visitor<'de> for NodeVisitor<'_> {
    type Value = Node;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a node")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> std::result::Result<Node, A::Error> {
        let mut fields = Map::new();
        let mut content = None;
        while let Some(key) = map.next_key::<String>()? {
            let is_repeated = if key == "content" {
                content.replace(map.next_value_seed(ChunksVisitor(self.0))?).is_some()
            } else {
                fields.insert(key, map.next_value()?).is_some()
            };
            // restic must read the same snapshot as this program, whichever value it would prefer.
            if is_repeated {
                return Err(de::Error::custom("a field is repeated"));
            }
        }

        let mut node = Node::deserialize(Value::Object(fields)).map_err(de::Error::custom)?;
        node.content = content.flatten();

        // A walk keeps each directory of its path in memory.
        let has_chunks = node.content.as_ref().is_some_and(|chunks| !chunks.is_empty());
        if has_chunks && !node.is_file() {
            return Err(de::Error::custom("only a file has chunks"));
        }
        Ok(node)
    }
}

impl<'de> DeserializeSeed<'de> for NodeVisitor<'_> {
    type Value = Node;

    fn deserialize<D: Deserializer<'de>>(
        self,
        deserializer: D,
    ) -> std::result::Result<Node, D::Error> {
        deserializer.deserialize_map(self)
    }
}

/// Reads `null` or a list of IDs.
struct ChunksVisitor<'a>(&'a NodeLimits<'a>);

impl<'de> Visitor<'de> for ChunksVisitor<'_> {
    type Value = Option<Vec<DataId>>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the chunks of a file")
    }

    fn visit_unit<E: de::Error>(self) -> std::result::Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_seq<A: SeqAccess<'de>>(
        self,
        mut ids: A,
    ) -> std::result::Result<Self::Value, A::Error> {
        let mut chunks = Vec::new();
        while let Some(id) = ids.next_element()? {
            if chunks.len() == self.0.chunks_max {
                self.0.has_too_many_chunks.set(true);
                return Err(de::Error::custom("too many chunks"));
            }
            chunks.push(id);
            self.0.text.refund(CHUNK_ID_TEXT_BYTES);
        }
        Ok(Some(chunks))
    }
}

impl<'de> DeserializeSeed<'de> for ChunksVisitor<'_> {
    type Value = Option<Vec<DataId>>;

    fn deserialize<D: Deserializer<'de>>(
        self,
        deserializer: D,
    ) -> std::result::Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_their_number_limits_the_chunks_of_a_file() {
        let chunks = (NODE_BYTES_MAX / CHUNK_ID_TEXT_BYTES) as usize + 1000;
        let listing = json!({ "nodes": [{ "name": "a", "type": "file", "content": vec![Id::default(); chunks] }] }).to_string();

        let outcomes = [chunks, chunks - 1].map(|limit| {
            parse_json(Id::default(), &mut listing.as_bytes(), limit, &mut |_| Ok(()))
        });

        assert_eq!(
            outcomes,
            [Ok(()), Err(refused(format!("a file has more than {} chunks", chunks - 1)))]
        );
    }
}
