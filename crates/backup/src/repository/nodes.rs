//! Converts between an entry of a volume and a node of restic's trees.
//!
//! A node has no access time and no change time of its own, so a directory that tasks only read
//! keeps its listing.

use crate::error::{Result, refused};
use rustic_core::jiff::Timestamp;
use rustic_core::repofile::{Metadata, Node, NodeType};
use std::{ffi::OsStr, os::unix::ffi::OsStrExt as _, path::Path};
use swarm_protocol::volumes::{Attributes, Entry, Kind};

/// The directory in a snapshot that stands for the volume. The snapshot's own root has no owner and
/// no mode.
pub(crate) const TREE_ROOT: &str = "data";
/// Set-user-ID, set-group-ID and sticky, in Linux and in Go's `FileMode`.
const SPECIAL_BITS: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];
/// restic reads only the years 1 to 9999. Another time becomes the nearest of these.
const SECONDS_MIN: i64 = -62_135_596_800;
const SECONDS_MAX: i64 = 253_402_000_000;

pub(crate) fn node_of(name: &OsStr, entry: &Entry) -> Result<Node> {
    // The second value has the bits of the type in Go's `FileMode`.
    let (node_type, type_bits) = match &entry.kind {
        Kind::File => (NodeType::File, 0),
        Kind::Directory => (NodeType::Dir, 1 << 31),
        Kind::Symlink(target) => {
            (NodeType::from_link(Path::new(OsStr::from_bytes(target))), 1 << 27)
        }
        Kind::BlockDevice(device) => (NodeType::Dev { device: *device }, 1 << 26),
        Kind::CharacterDevice(device) => {
            (NodeType::Chardev { device: *device }, (1 << 26) | (1 << 21))
        }
        Kind::Fifo => (NodeType::Fifo, 1 << 25),
        Kind::Socket => (NodeType::Socket, 1 << 24),
    };

    let Attributes { uid, gid, mode, modified: (seconds, nanos), .. } = entry.attributes;
    let special_bits: u32 =
        SPECIAL_BITS.iter().filter(|(linux, _)| mode & linux != 0).map(|(_, go)| go).sum();
    let mode = Some(type_bits | special_bits | (mode & 0o777));
    let time = Some(
        Timestamp::new(seconds.clamp(SECONDS_MIN, SECONDS_MAX), nanos as i32).map_err(refused)?,
    );
    let mut metadata = Metadata {
        mode,
        uid: Some(uid),
        gid: Some(gid),
        mtime: time,
        atime: time,
        ..Metadata::default()
    };

    for (position, (name, value)) in entry.attributes.xattrs.iter().enumerate() {
        let name = str::from_utf8(name)
            .map_err(|_| refused("the name of an extended attribute is not UTF-8"))?;
        // `rustic_core` does not export the type of an attribute.
        metadata.extended_attributes.push(
            serde_json::from_value(serde_json::json!({ "name": name, "value": null }))
                .map_err(refused)?,
        );
        metadata.extended_attributes[position].value = Some(value.to_vec());
    }

    Ok(Node::new_node(name, node_type, metadata))
}

pub(crate) fn entry_of(path: &[u8], node: &Node) -> Entry {
    let kind = match node.node_type {
        NodeType::File => Kind::File,
        NodeType::Dir => Kind::Directory,
        NodeType::Symlink { .. } => {
            Kind::Symlink(node.node_type.to_link().as_os_str().as_bytes().to_vec().into())
        }
        NodeType::Dev { device } => Kind::BlockDevice(device),
        NodeType::Chardev { device } => Kind::CharacterDevice(device),
        NodeType::Fifo => Kind::Fifo,
        NodeType::Socket => Kind::Socket,
    };

    let mode = node.meta.mode.unwrap_or(0);
    let special_bits: u32 =
        SPECIAL_BITS.iter().filter(|(_, go)| mode & go != 0).map(|(linux, _)| linux).sum();
    let nanos = node.meta.mtime.unwrap_or_default().as_nanosecond();
    let modified = (nanos.div_euclid(1_000_000_000) as i64, nanos.rem_euclid(1_000_000_000) as i64);

    let xattrs = node.meta.extended_attributes.iter().cloned();
    let attributes = Attributes {
        uid: node.meta.uid.unwrap_or(0),
        gid: node.meta.gid.unwrap_or(0),
        mode: special_bits | (mode & 0o777),
        accessed: modified,
        modified,
        xattrs: xattrs
            .map(|xattr| (xattr.name.into_bytes().into(), xattr.value.unwrap_or_default().into()))
            .collect(),
    };
    Entry { path: path.to_vec().into(), kind, attributes }
}
