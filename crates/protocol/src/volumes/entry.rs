//! Describes a file without its contents.

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Relative to the root, whose own path is empty.
    pub path: ByteBuf,
    pub kind: Kind,
    pub attributes: Attributes,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    Directory,
    File,
    Symlink(ByteBuf),
    Fifo,
    Socket,
    CharacterDevice(u64),
    BlockDevice(u64),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attributes {
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
    pub accessed: Time,
    pub modified: Time,
    pub xattrs: BTreeMap<ByteBuf, ByteBuf>,
}

/// Seconds and nanoseconds since 1970.
pub type Time = (i64, i64);
