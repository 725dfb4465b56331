//! The messages of a volume stream. Each is one frame of MessagePack.

use super::{
    entry::Entry,
    error::{Result, VolumeError},
};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::{collections::BTreeMap, ops::Range, time::Duration};
use swarm_types::{
    Labels, Timestamp, VolumeOptions,
    access::{MountScope, PauseScope},
    backups::mounts::SourceMount,
    deploy::{NodeSurvey, SurveyRequest},
    framing::Framing,
};

/// A `POST` with an upgrade to this path of a node's gateway opens the stream.
pub const STREAM_PATH: &str = "/swarm/volume-stream";
/// A longer message ends the stream.
pub const MESSAGE_FRAMING: Framing = Framing::with_max(8 << 20);
/// The largest unit in which files are compared and sent.
pub const CHUNK_BYTES: usize = 64 << 10;

/// A SHA-256 digest.
pub type Digest = serde_bytes::ByteArray<32>;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Request {
    /// `filters` has the form of the Engine API.
    List {
        filters: String,
        with_sizes: bool,
    },
    Survey(SurveyRequest),
    /// Also removes the stopped containers of tasks that hold the volume.
    Remove {
        volume: String,
    },
    Export {
        volume: String,
    },
    Import {
        volume: String,
        labels: Labels,
    },
    Send(Pass),
    Receive(Pass),
    /// Removes what a failed move or restore has left on its target.
    Abort {
        volume: String,
        attempt: u64,
    },
    /// Saves volumes and binds as they are at one instant. The node sends one `Preload` for each
    /// name, and then one `Transfer` for each, both in the order of the names.
    BackUp {
        names: Vec<String>,
        freeze_limit: Duration,
        /// By name.
        scopes: BTreeMap<String, MountScope>,
        pause: PauseScope,
        /// Always true, and ignored. Without it, an agent of the oldest peer release skips the
        /// preload, and needs space for a copy of all files.
        #[serde(default)]
        offers_preload: bool,
        /// By name. The node saves nothing unless it has these mounts.
        #[serde(default)]
        expected_mounts: BTreeMap<String, Vec<SourceMount>>,
    },
    Dump(DumpRequest),
    Restore(RestoreRequest),
    /// Means the same as the request in it. Only a leader of the oldest peer release sends it.
    Scoped(Box<Request>),
}

/// Saves the output of a command in place of the files of a volume or a bind.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DumpRequest {
    pub name: String,
    /// The command runs in the container of this task.
    pub task: String,
    pub command: String,
    /// The id of that container, as the manager knows it.
    #[serde(default)]
    pub container: Option<String>,
    pub scope: MountScope,
    /// The node runs no command unless it has these mounts.
    #[serde(default)]
    pub expected_mounts: Vec<SourceMount>,
}

/// Stages a snapshot, unless this attempt has done so.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RestoreRequest {
    /// The name of a volume, or the path of a bind.
    pub volume: String,
    pub attempt: u64,
    /// Whether the node keeps the present files under another name. Otherwise it refuses a
    /// destination with files.
    pub sets_aside: bool,
    /// The final request needs a destination without running users, and installs the files.
    pub is_final: bool,
    pub scope: MountScope,
    /// What the data must have been when the snapshot was taken.
    pub origin_scope: MountScope,
    /// Whether tasks will start on the files. The snapshot may be that of a replica's volume with
    /// another name.
    #[serde(default)]
    pub is_for_tasks: bool,
    /// The options of the tasks' mount, if they bind a path of the host. The node creates a missing
    /// volume with them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bound_volume: Option<VolumeOptions>,
    /// The start of the backup. A refusal compares the present files with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken_at: Option<Timestamp>,
}

/// One pass of a move over the files of a volume.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Pass {
    pub volume: String,
    /// Grows with each move.
    pub attempt: u64,
    pub source_node: String,
    /// The final pass needs a volume without writers, and installs the copy.
    pub is_final: bool,
    /// Whether the cluster knows the target's volume as the source of an earlier move.
    pub replaces_kept_copy: bool,
    /// Whether tasks use the target's volume. They may run until the final pass, which keeps their
    /// files in another volume.
    #[serde(default)]
    pub sets_aside: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ListedVolume {
    pub name: String,
    pub driver: String,
    pub scope: String,
    pub mountpoint: String,
    pub labels: Labels,
    pub bytes: Option<u64>,
    pub is_staging: bool,
    /// Whether it has options of its driver.
    #[serde(default)]
    pub has_options: bool,
    /// Whether a slot has written in it as the `VOLUME` of its image, and no longer runs on it.
    #[serde(default)]
    pub is_left: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Message {
    /// The first message of the manager.
    Request(Request),
    /// The last message of the node.
    Outcome(Result),
    Volumes(Vec<ListedVolume>),
    Survey(NodeSurvey),
    /// The node begins an export or an import.
    Accepted {
        is_in_use: bool,
    },
    /// A part of an archive. An empty one ends an import.
    Archive(#[serde(with = "serde_bytes")] Vec<u8>),
    /// The imported files are on the disk. The node waits for `Install`.
    Staged,
    Install,
    /// The manager passes it to the other node of a move.
    Copy(CopyMessage),
    /// The frozen copy makes progress.
    Heartbeat,
    /// The node has started `swarm-backup`, and the manager starts its peer.
    Transfer,
    /// Like `Transfer`, but before the freeze. It adds chunks, and no snapshot.
    Preload,
    /// Bytes between those two processes. An empty part ends its direction.
    Relayed(#[serde(with = "serde_bytes")] Vec<u8>),
}

/// The source sends all of these except the two responses.
#[derive(Debug, Serialize, Deserialize)]
pub enum CopyMessage {
    Begin(Labels),
    Batch(Vec<(Entry, Option<FileVersion>)>),
    /// Responds to `Batch`, with an item for each file. For each that is not current, its blocks
    /// and `EndOfFile` follow.
    States(Vec<StagedState>),
    Compare(Vec<Range<u64>>),
    /// Responds to `Compare`.
    Digests(Vec<Digest>),
    Block {
        offset: u64,
        data: ByteBuf,
        digest: Digest,
    },
    Hole(Range<u64>),
    EndOfFile {
        is_stamp_reliable: bool,
    },
    End,
}

/// A regular file of the source.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FileVersion {
    pub device: u64,
    pub inode: u64,
    pub bytes: u64,
    /// Covers the size and the times.
    pub stamp: Digest,
    /// Of all contents, for a small file with a reliable stamp in a move back. It saves the round
    /// trip of a comparison.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<Digest>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StagedState {
    Absent,
    Unverified,
    Current,
}

impl Message {
    /// Omits the length.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        rmp_serde::to_vec_named(self).expect("a message is plain data")
    }

    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let mut decoder = rmp_serde::Deserializer::from_read_ref(bytes);
        decoder.set_max_depth(16);
        Self::deserialize(&mut decoder).map_err(|_| VolumeError::unexpected_message())
    }
}
