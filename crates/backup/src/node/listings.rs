//! Builds the listings of the directories, and sends those that the repository lacks.
//!
//! `rustic_core` would hold about 600 bytes for each entry of a directory. Here a listing is
//! compressed while it grows.

use super::connection::ServerConnection;
use crate::{
    error::{Result, refused},
    messages::Request,
    repository::{Blob, COMPRESSION_LEVEL, Cipher, PackBuilder, id_of},
};
use aws_lc_rs::digest;
use rustic_core::{
    Id,
    repofile::{BlobType, Node},
};
use std::{collections::HashSet, mem::take, num::NonZeroU32};

/// The server reads a whole pack to get one listing.
const TREE_PACK_BYTES: usize = 1 << 20;
/// Each part of this size becomes one frame of zstd.
const FRAME_BYTES: usize = 256 << 10;
/// A listing must fit into one message. This suffices for more than two million entries.
const COMPRESSED_BYTES_MAX: usize = 120 << 20;

pub(super) struct ListingWriter<'a> {
    server: &'a ServerConnection,
    cipher: Cipher,
    stored_trees: HashSet<Id>,
    pack: PackBuilder,
    current: Listing,
    /// Each unfinished directory, with the listing of its parent.
    ancestors: Vec<(Node, Listing)>,
}

impl<'a> ListingWriter<'a> {
    pub(super) fn new(
        server: &'a ServerConnection,
        cipher: Cipher,
        stored_trees: HashSet<Id>,
    ) -> Self {
        Self {
            server,
            cipher,
            stored_trees,
            pack: PackBuilder::default(),
            current: Listing::default(),
            ancestors: Vec::new(),
        }
    }

    /// The nodes come depth first. The top node has the depth zero.
    pub(super) fn add_node(&mut self, depth: usize, node: Node) -> Result {
        self.finish_directories(depth)?;
        if !node.is_dir() {
            return self.current.add_node(&node);
        }

        self.ancestors.push((node, take(&mut self.current)));
        Ok(())
    }

    /// Returns the root of the snapshot.
    pub(super) fn finish(mut self) -> Result<Id> {
        self.finish_directories(0)?;
        let root = self.finish_listing()?;

        self.send_pack_above(0)?;
        Ok(root)
    }

    fn finish_directories(&mut self, depth: usize) -> Result {
        for (node, parent) in self.ancestors.split_off(depth).into_iter().rev() {
            let subtree = Some(self.finish_listing()?.into());
            self.current = parent;
            self.current.add_node(&Node { subtree, ..node })?;
            self.send_pack_above(TREE_PACK_BYTES)?;
        }
        Ok(())
    }

    fn finish_listing(&mut self) -> Result<Id> {
        let mut listing = take(&mut self.current);
        listing.json.extend(b"]}\n");
        listing.compress()?;

        let id = id_of(listing.digest.finish());
        if self.stored_trees.insert(id) {
            let sealed = self.cipher.seal(&take(&mut listing.compressed));
            let uncompressed_length = NonZeroU32::new(listing.plain_bytes as u32);
            self.pack.add_sealed(
                &Blob { id, kind: BlobType::Tree, offset: 0, length: 0, uncompressed_length },
                &sealed,
            );
        }
        Ok(id)
    }

    fn send_pack_above(&mut self, bytes: usize) -> Result {
        if self.pack.bytes() > bytes {
            let pack = take(&mut self.pack).finish(&self.cipher);
            self.server.call(&Request::AddPack(pack.into()))?;
        }
        Ok(())
    }
}

struct Listing {
    /// The text that the other fields do not cover yet.
    json: Vec<u8>,
    compressed: Vec<u8>,
    digest: digest::Context,
    plain_bytes: usize,
    has_nodes: bool,
}

impl Default for Listing {
    fn default() -> Self {
        let digest = digest::Context::new(&digest::SHA256);
        Self {
            json: br#"{"nodes":["#.to_vec(),
            compressed: Vec::new(),
            digest,
            plain_bytes: 0,
            has_nodes: false,
        }
    }
}

impl Listing {
    fn add_node(&mut self, node: &Node) -> Result {
        if self.has_nodes {
            self.json.push(b',');
        }
        self.has_nodes = true;

        serde_json::to_writer(&mut self.json, node).map_err(refused)?;
        if self.json.len() >= FRAME_BYTES { self.compress() } else { Ok(()) }
    }

    fn compress(&mut self) -> Result {
        let json = take(&mut self.json);
        self.digest.update(&json);
        self.plain_bytes += json.len();
        self.compressed.extend(zstd::bulk::compress(&json, COMPRESSION_LEVEL)?);

        if self.compressed.len() > COMPRESSED_BYTES_MAX || self.plain_bytes > u32::MAX as usize {
            return Err(refused(
                "one directory has too many files; \
                 spread them over subdirectories, or use a dump command",
            ));
        }
        Ok(())
    }
}
