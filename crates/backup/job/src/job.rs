//! The messages between a daemon and its `swarm-backup` process.

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::{collections::BTreeSet, ops::Range, path::PathBuf};
use swarm_engine_settings::IdMapping;
use swarm_protocol::volumes::VolumeError;
use swarm_types::{
    Labels, Timestamp,
    backups::{
        BackupKey, BackupTarget,
        epochs::{EpochRecord, TargetSurvey},
    },
};

pub(crate) type Result<T> = std::result::Result<T, VolumeError>;

/// The repository of the cluster's state. It also marks the target, so that no backup goes to an
/// empty mount point.
pub const STATE_REPOSITORY: &str = "state";
/// The label of a snapshot of the state that names a run of that state.
pub const RUN_LABEL: &str = "run";

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Job {
    /// Works on the target.
    Manager(Box<Repository>, Box<Operation>),
    /// Uses the repository that the peer serves. Reports the snapshot.
    Node(Transfer),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Repository {
    pub target: BackupTarget,
    pub key: BackupKey,
    /// Below the target, such as `volumes/shop_db-1f3a9c07`. The repository's own key derives from
    /// it, so it never changes.
    pub path: String,
    /// Makes each write to the target fail.
    pub is_read_only: bool,
    /// The epoch of the writer. Each new snapshot carries it, and each write fails once another
    /// epoch owns the target. `None` for an operation that saves and deletes no backup.
    #[serde(default)]
    pub epoch: Option<u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Operation {
    /// Proves that the target serves each kind of request, and that the key opens the repository.
    /// Creates a missing repository. Backups fail until this has run for [`STATE_REPOSITORY`].
    Prepare,
    /// Writes a marker with this number, which shows other managers that they see the same storage.
    /// Needs no repository.
    PlaceMarker(u64),
    /// Proves that the target has the marker, and serves each kind of request. Leaves no object.
    ProbeBesideMarker(u64),
    RemoveMarker(u64),
    /// Serves the peer for one transfer. Reports the peer's progress, and then the snapshot or the
    /// error of either side.
    Serve(Access),
    /// Is both sides of a transfer. Reports the snapshot.
    Local(Access, Transfer),
    /// Reports all snapshots.
    List,
    /// Reports the IDs of all snapshots without reading them. A missing repository has none.
    ListIds,
    /// Reports the epochs of the target, and the states whose IDs are not `known`. Needs
    /// [`STATE_REPOSITORY`].
    Survey {
        known: BTreeSet<String>,
    },
    /// Stores the record. A notice replaces the earlier one of its epoch.
    RecordEpoch(EpochRecord),
    /// Removes the snapshots with these IDs, if they exist. Their data is deleted by the first such
    /// operation a day later. Reports whether such data remains.
    Forget(Vec<String>),
    /// Reports the size of the repository, which is zero for a missing one.
    Measure,
    /// Deletes the repository if it has neither a snapshot nor data.
    RemoveIfEmpty,
    /// Checks that each snapshot is complete, and reads the data back. `(n, parts)` reads only part
    /// `n % parts` of the data.
    Verify(Option<(u32, u32)>),
    /// Reports what the target itself keeps or deletes. Fails if the target does not reveal that.
    /// Needs no repository.
    InspectDeletions,
}

/// What the node may do in the repository.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Access {
    /// Add one snapshot, which gets these values. Creates a missing repository.
    Append {
        time: Timestamp,
        hostname: String,
        #[serde(default)]
        limit: Option<GrowthLimit>,
        /// What the preload for this snapshot has added.
        #[serde(default)]
        preloaded_bytes: u64,
    },
    /// Add chunks for a later snapshot. Creates a missing repository. The reported snapshot does
    /// not exist yet, and has only its `added_bytes`.
    Preload { limit: Option<GrowthLimit> },
    /// Restore the snapshot with this ID.
    Read { snapshot: String },
}

/// Fails a backup before it stores the pack that would exceed the limit.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GrowthLimit {
    /// By how much the repository may grow.
    pub bytes: u64,
    /// The error of such a backup.
    pub refusal: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Transfer {
    /// Adds the chunks of the files that have no writer. The next chunk cache is the output of the
    /// process.
    Preload(PreloadOrder),
    /// Saves the files below `/data` in the snapshot.
    SaveTree { copy: FrozenCopy, labels: Labels },
    /// Saves the input of the process as the file `/NAME` in the snapshot.
    SaveStream { name: String, labels: Labels },
    /// Only reports the snapshot.
    Describe,
    /// Replaces the directory `root`, and does not sync it. A saved stream becomes the only file in
    /// it.
    ///
    /// The agent names the parent by a descriptor of its own, as `/proc/PID/fd/NUMBER`, so no
    /// rename redirects the files.
    RestoreTree {
        root: PathBuf,
        /// The user namespace of the containers that will use the files.
        #[serde(default)]
        ids: IdMapping,
    },
    /// Makes a saved stream the output of the process.
    RestoreStream,
    /// Makes these bytes of a saved stream the output of the process. The output ends early if the
    /// stream does.
    RestoreRange(Range<u64>),
}

/// A directory or a single file, whose writers still run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PreloadOrder {
    /// Has no symbolic link.
    pub path: PathBuf,
    pub is_file: bool,
    /// The output of the previous preload.
    pub cache: Option<PathBuf>,
}

/// Names the descriptors of the process that holds the frozen copy of a tree.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FrozenCopy {
    pub manifest: PathBuf,
    pub contents: PathBuf,
    /// The output of the preload. It lists the chunks of the files that `contents` lacks.
    #[serde(default)]
    pub cache: Option<PathBuf>,
    /// The number of regular files. Each hard link counts.
    pub files: u64,
    pub bytes: u64,
    /// Counts no hole, and the data of hard links once.
    pub disk_bytes: u64,
    /// The manifest has the ids of the host. Its reader translates them with this mapping.
    #[serde(default)]
    pub ids: IdMapping,
}

/// The leader's process determines all values except the labels.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// 64 hexadecimal digits.
    pub id: String,
    pub time: Timestamp,
    pub hostname: String,
    /// The number of entries other than directories.
    pub files: u64,
    pub bytes: u64,
    /// By how much the repository grew.
    pub added_bytes: u64,
    /// The name of a saved stream.
    pub stream: Option<String>,
    pub labels: Labels,
    /// The epoch of the swarm that saved it. `None` if the snapshot has no such tag.
    #[serde(default)]
    pub epoch: Option<u64>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub done_bytes: u64,
    /// Zero while it is unknown.
    pub total_bytes: u64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Report {
    /// The oldest comes first.
    pub snapshots: Vec<Snapshot>,
    /// The result of [`Operation::Measure`].
    #[serde(default)]
    pub stored_bytes: u64,
    /// Whether [`Operation::Forget`] has left data for a later one to delete.
    #[serde(default)]
    pub has_retired_data: bool,
    /// The result of [`Operation::ListIds`].
    #[serde(default)]
    pub snapshot_ids: BTreeSet<String>,
    /// The result of [`Operation::Survey`].
    #[serde(default)]
    pub survey: TargetSurvey,
    /// The result of [`Operation::InspectDeletions`].
    #[serde(default)]
    pub lifecycle_fault: Option<LifecycleFault>,
}

/// What the settings of a bucket do against the backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LifecycleFault {
    /// A deleted object takes space for ever.
    KeepsVersions,
    /// A rule deletes objects by their age, although the newest backup still needs old ones.
    ExpiresObjects,
}

impl Report {
    /// Returns the snapshot of a transfer, or the newest of a list.
    pub fn into_snapshot(mut self) -> Result<Snapshot> {
        self.snapshots
            .pop()
            .ok_or_else(|| VolumeError::Refused("the target has no backup yet".to_owned()))
    }
}

/// A message of the process.
#[derive(Debug, Serialize, Deserialize)]
pub enum Event {
    Progress(Progress),
    Output(ByteBuf),
    Outcome(Result<Report>),
}
