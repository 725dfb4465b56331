//! The messages between the process of a node and the server. The server responds with a
//! `Result<Response>`.
//!
//! The two may belong to different releases.

use crate::{
    error::Result,
    repository::{Blob, Cipher},
};
use rustic_core::Id;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::{io, ops::Range};
use swarm_backup_job::{Progress, Snapshot};
use swarm_protocol::volumes::{Entry, VolumeError};
use swarm_types::Labels;

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// Proves each second that the node is alive. It has no response.
    Progress(Progress),
    /// The last message. It has no response.
    End(Result),
    BeginBackup,
    ReadIndex {
        part: u32,
    },
    AddPack(ByteBuf),
    Commit {
        tree: Id,

        labels: Labels,
    },
    /// Takes the place of `Commit` in a preload.
    EndPreload,
    /// The range selects a part of a stream.
    BeginRestore(Option<Range<u64>>),
    ReadItems,
    Describe,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Response {
    /// As the response to `Commit`, it makes the node save its files again.
    Backup {
        cipher: Cipher,
        index_parts: u32,
    },
    /// `chunks` is an index file without locations.
    Index {
        chunks: ByteBuf,
        trees: Vec<Id>,
    },
    PackAdded,
    Snapshot(Snapshot),
    Restore {
        cipher: Cipher,
        snapshot: Snapshot,
    },
    Items(Vec<RestoreItem>),
}

impl Response {
    pub(crate) fn into_snapshot(self) -> Result<Snapshot> {
        if let Self::Snapshot(snapshot) = self {
            Ok(snapshot)
        } else {
            Err(VolumeError::unexpected_message())
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum RestoreItem {
    /// Chunks and holes with that many bytes follow.
    Entry {
        entry: Entry,
        bytes: u64,
    },
    HardLink {
        path: ByteBuf,
        original: ByteBuf,
    },
    Chunk {
        blob: Blob,
        pack: Id,
        sealed: ByteBuf,
        range: Range<usize>,
    },
    /// This many zeros, in place of their chunks. A stream has no holes.
    Hole(u64),
    End,
}

pub(crate) fn broken_stream(error: io::Error) -> VolumeError {
    VolumeError::Interrupted(match error.kind() {
        io::ErrorKind::UnexpectedEof => {
            "the stream between the node and the leader ended early".to_owned()
        }
        _ => format!("the stream between the node and the leader broke: {error}"),
    })
}
