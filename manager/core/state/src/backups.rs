//! Stores where backups go, which snapshots exist, and the runs. The state, not the target, says
//! which snapshots count.

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use swarm_types::{
    BackupRunId, BackupSourceId, NodeId, Timestamp, Version,
    access::Rights,
    backups::{
        BackupKey, BackupTarget,
        epochs::{RestoredState, TargetClaim},
        mounts::SourceMount,
        policy::{DEFAULT_MIN_AGE, Retention},
    },
};

/// No response has the key or the credentials of the target.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BackupSettings {
    pub version: Version,
    pub target: BackupTarget,
    pub key: BackupKey,
    /// A cron expression.
    pub schedule: String,
    pub timezone: String,
    pub retention: Retention,
    /// No snapshot expires before this age, whatever the retention, the labels and the grants say.
    #[serde(default = "default_min_age")]
    pub min_age: Duration,
    /// `None` while backups are disabled. The snapshots can then still be restored and verified.
    pub enabled_at: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub ownership: TargetOwnership,
    /// `None` until the leader has looked at this target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_effect: Option<DeletionEffect>,
}

/// What becomes of the data that a prune deletes in the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeletionEffect {
    /// The space returns, at once or through a lifecycle rule.
    FreesSpace,
    /// The bucket has versions, and no rule removes them.
    KeepsVersions,
    /// A lifecycle rule also deletes data that no prune has released.
    ExpiresBackups,
    /// The target has not revealed its settings.
    Unknown,
}

/// What the leader has last learned about the swarms that use the target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetOwnership {
    /// The last claim of this swarm. After a new epoch has begun, the claim that it may succeed.
    pub claim: Option<TargetClaim>,
    /// Set while another swarm owns the target. This one then saves and deletes no backup.
    pub lost_to: Option<OtherSwarm>,
    /// A swarm that still runs, although this one owns the target.
    pub former_owner: Option<OtherSwarm>,
    /// The operator has accepted the traces of former owners until this time.
    pub accepted_until: Timestamp,
    pub restored_from: Option<RestoredState>,
    /// The managers in the backup of a restored swarm, which may still write to the target. Empty
    /// once this swarm owns it, and after `swarm restore --hosts-gone`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub former_managers: BTreeSet<NodeId>,
}

/// The trace of another swarm in the target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherSwarm {
    /// When that swarm left the trace, on its clock.
    pub seen_at: Timestamp,
    /// The host names of its managers. `None` if the trace is a saved state, which names none.
    pub managers: Option<String>,
}

fn default_min_age() -> Duration {
    DEFAULT_MIN_AGE
}

/// Something that has a repository of its own.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BackupSource {
    pub id: BackupSourceId,
    pub version: Version,
    pub subject: BackupSubject,
    /// The path below the target. It never changes.
    pub repository: String,
    pub created_at: Timestamp,
    /// No service needs the data, or a label excludes it. The source gets no snapshot and loses
    /// none.
    pub is_retired: bool,
    /// Oldest first. Each was uploaded completely.
    pub snapshots: Vec<BackupSnapshot>,
    /// The contents of the newest snapshot of [`BackupSubject::Images`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<SavedImage>,
    pub last_backup: Option<BackupAttempt>,
    /// Set if a [`Requester::Limited`] has asked for the last backup. The leader does not repeat
    /// that one with the rights of the cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skips_retry: bool,
    pub last_verification: Option<BackupAttempt>,
    pub last_prune: Option<BackupAttempt>,
    /// The part that the next regular verification reads, from 1. `None` after a whole verification
    /// or a restore has failed.
    pub next_part: Option<u32>,
    /// The snapshots that retention has dropped. The newest backup of the state may still name
    /// them. Each success sets it.
    pub expired: Option<BTreeSet<String>>,
    /// The snapshots that the next prune deletes. A prune without any still frees the data of
    /// earlier ones.
    pub deletable: Option<BTreeSet<String>>,
    /// The cluster's retention when [`BackupSnapshot::kept_until`] was last computed. `None` until
    /// the first time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dated_under: Option<Retention>,
    #[serde(default = "crate::upgrade::unmeasured_usage")]
    pub usage: RepositoryUsage,
    /// `None` if the last snapshot has needed no mount, and once the operator has accepted that one
    /// is gone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved_mounts: Option<SavedMounts>,
}

/// The mounts from which a node has read the last snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedMounts {
    pub node: NodeId,
    pub mounts: Vec<SourceMount>,
}

/// What the repository of a volume or a bind takes in the target. The state and the images are not
/// measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepositoryUsage {
    /// The size of all its files at the last measurement.
    pub bytes: u64,
    /// The size that it had before any limit applied to it. `None` until it is measured.
    pub inherited_bytes: Option<u64>,
    /// When the next measurement is due. It is set before a backup writes, so `bytes` is exact
    /// while this is `None`.
    pub measure_at: Option<Timestamp>,
    /// When a prune is due for the data that no recorded snapshot needs.
    pub clean_up_at: Option<Timestamp>,
}

impl RepositoryUsage {
    pub const EMPTY: Self =
        Self { bytes: 0, inherited_bytes: Some(0), measure_at: None, clean_up_at: None };

    /// Whether the target is known to have nothing of the repository.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes == 0 && self.measure_at.is_none()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupSubject {
    State,
    /// The images that no registry has.
    Images,
    Data(DataLocation),
}

/// An image in the archive of a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedImage {
    /// A repository with a tag, or with the digest of a config.
    pub name: String,
    /// A tag may name one image per architecture. Empty for a digest.
    pub architecture: String,
    pub config_digest: String,
    /// The bytes of the archive that describe the image.
    pub description: std::ops::Range<u64>,
    /// Set if the archive lacks the image, because the tag of the node with this host name does
    /// not count. That node is a worker, unless image sharing is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only_on_worker: Option<String>,
}

/// A volume or a bind on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataLocation {
    /// The name of a volume, or the path of a bind.
    pub name: String,
    /// The stack that owns the snapshots, or empty. It never changes for a source.
    pub stack: String,
    pub node: NodeId,
    /// Names the node after its removal.
    pub hostname: String,
    /// The slots by the name of their service. A job and a global service have no slots here.
    pub slots: BTreeMap<String, BTreeSet<u64>>,
    /// The files are on network storage or in the volume of a plugin. They may outlast the node and
    /// have writers elsewhere, so a restore only creates a new volume with them.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub is_external: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSnapshot {
    /// restic's id, in hexadecimal.
    pub id: String,
    /// The start of the backup, on the leader's clock. The volumes that were frozen together have
    /// the same time.
    pub time: Timestamp,
    /// The node that had the data, or empty.
    pub hostname: String,
    pub files: u64,
    /// The size of the files.
    pub bytes: u64,
    /// The growth of the repository.
    pub added_bytes: u64,
    /// Whether it holds the output of a dump command instead of the files.
    pub is_dump: bool,
    /// Set once the source has suddenly shrunk. Retention ignores this snapshot until a newer one
    /// has that size.
    pub held_below_bytes: Option<u64>,
    /// Only a backup from this time on can expire the snapshot.
    #[serde(default)]
    pub kept_until: Timestamp,
    /// The leader's clock at the backup, if `time` was ahead of it. The times of the state's
    /// snapshots never go back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_time: Option<Timestamp>,
    /// Set while the last listing of the repository lacks it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<SnapshotLoss>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotLoss {
    /// The record stays until the snapshot returns or expires.
    Reported,
    /// `swarm backup forget` has given it up. Only the next listing drops the record, because the
    /// operator may have put the snapshot back since the last one.
    Accepted,
}

impl BackupSnapshot {
    /// Returns the time from which its age counts.
    #[must_use]
    pub fn taken_at(&self) -> Timestamp {
        self.clock_time.unwrap_or(self.time)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupAttempt {
    pub ended_at: Timestamp,
    pub failure: Option<BackupFailure>,
}

/// Consecutive attempts that have failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupFailure {
    pub since: Timestamp,
    pub count: u32,
    /// The error of the last attempt.
    pub error: String,
    /// The last attempt has failed because the disk of its node lacked space.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub lacked_space: bool,
    /// The last attempt has failed because its node lacked a mount of the last snapshot.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub lacked_mount: bool,
}

/// The backup or the verification of some sources. Several runs may be active.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BackupRun {
    pub id: BackupRunId,
    pub version: Version,
    pub kind: BackupRunKind,
    pub started_at: Timestamp,
    /// Set once each source has its result, and retention has run.
    pub ended_at: Option<Timestamp>,
    /// `None` until the source has ended.
    pub results: BTreeMap<BackupSourceId, Option<Result<(), String>>>,
    #[serde(default = "crate::upgrade::run_requester")]
    pub requester: Requester,
}

/// The client that has asked for a run or a restore. The leader does that work later, with the
/// rights of this client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Requester {
    /// An admin of the cluster, or the leader itself.
    Cluster,
    /// Any other client, with its rights at the time of the request.
    Limited { client: LimitedClient, rights: Rights },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LimitedClient {
    User(String),
    /// A task of the service with this name.
    ServiceAccount(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupRunKind {
    Backup,
    /// Reads all data back.
    Verification,
    /// Reads [`BackupSource::next_part`].
    RegularVerification,
}

impl BackupSource {
    /// Whether the last listing of the repository lacked a recorded snapshot, accepted or not.
    #[must_use]
    pub fn has_lost_snapshot(&self) -> bool {
        self.snapshots.iter().any(|snapshot| snapshot.loss.is_some())
    }

    #[must_use]
    pub fn new(id: BackupSourceId, subject: BackupSubject, now: Timestamp) -> Self {
        Self {
            id,
            version: Version::default(),
            repository: subject.repository(id),
            subject,
            created_at: now,
            is_retired: false,
            snapshots: Vec::new(),
            images: Vec::new(),
            last_backup: None,
            skips_retry: false,
            last_verification: None,
            last_prune: None,
            next_part: Some(1),
            expired: None,
            deletable: None,
            dated_under: None,
            usage: RepositoryUsage::EMPTY,
            saved_mounts: None,
        }
    }

    /// Returns the mounts without which the next backup would save other files than the data.
    /// Another node needs the same network shares, but may have other disks.
    #[must_use]
    pub fn expected_mounts(&self) -> Vec<SourceMount> {
        let Some(saved) = &self.saved_mounts else { return Vec::new() };
        let is_same_node = self.location().is_some_and(|location| location.node == saved.node);

        saved.mounts.iter().filter(|mount| is_same_node || mount.is_network).cloned().collect()
    }

    /// Whether the last backup has failed for a missing mount that is still expected.
    #[must_use]
    pub fn lacks_mount(&self) -> bool {
        let failure = self.last_backup.as_ref().and_then(|last| last.failure.as_ref());
        failure.is_some_and(|failure| failure.lacked_mount) && !self.expected_mounts().is_empty()
    }

    /// Returns `state`, `images`, the name of a volume or the path of a bind.
    #[must_use]
    pub fn name(&self) -> &str {
        self.location().map_or(&self.repository, |location| &location.name)
    }

    #[must_use]
    pub fn location(&self) -> Option<&DataLocation> {
        if let BackupSubject::Data(location) = &self.subject { Some(location) } else { None }
    }

    /// See [`DataLocation::is_external`].
    #[must_use]
    pub fn is_external(&self) -> bool {
        self.location().is_some_and(|location| location.is_external)
    }

    #[must_use]
    pub fn stack(&self) -> Option<&str> {
        self.location().map(|location| location.stack.as_str()).filter(|stack| !stack.is_empty())
    }

    /// Returns the last snapshot before a sudden loss of data, until the size is back or the
    /// operator accepts the loss.
    #[must_use]
    pub fn shrunk_from(&self) -> Option<&BackupSnapshot> {
        self.snapshots.iter().rfind(|snapshot| snapshot.held_below_bytes.is_some())
    }
}

impl BackupSubject {
    fn repository(&self, id: BackupSourceId) -> String {
        /// Leaves room for the id in a file name.
        const NAME_CHARS_MAX: usize = 100;

        match self {
            Self::State => "state".to_owned(),
            Self::Images => "images".to_owned(),
            Self::Data(DataLocation { name, .. }) => {
                let folder =
                    if swarm_types::claims::is_bind_path(name) { "binds" } else { "volumes" };
                let chars = name.trim_start_matches('/').chars().take(NAME_CHARS_MAX);
                let name = String::from_iter(
                    chars.map(|c| if c.is_ascii_alphanumeric() || c == '-' { c } else { '_' }),
                );
                format!("{folder}/{name}-{}", &id.as_str()[swarm_types::ID_LEN - 12..])
            }
        }
    }
}

impl BackupRun {
    pub fn pending_sources(&self) -> impl Iterator<Item = BackupSourceId> {
        self.results.iter().filter(|(_, result)| result.is_none()).map(|(id, _)| *id)
    }
}

/// See [`State::backups`](crate::State::backups).
#[derive(Debug, Clone, Default, PartialEq)]
pub struct BackupTables {
    pub(crate) settings: Option<Arc<BackupSettings>>,
    pub(crate) sources: OrdMap<BackupSourceId, Arc<BackupSource>>,
    pub(crate) runs: OrdMap<BackupRunId, Arc<BackupRun>>,
}

impl BackupTables {
    /// Also returns them while backups are disabled.
    #[must_use]
    pub fn settings(&self) -> Option<&Arc<BackupSettings>> {
        self.settings.as_ref()
    }

    #[must_use]
    pub fn source(&self, id: BackupSourceId) -> Option<&Arc<BackupSource>> {
        self.sources.get(&id)
    }

    pub fn sources(&self) -> impl Iterator<Item = &Arc<BackupSource>> {
        self.sources.values()
    }

    /// Returns the sources of a volume or a bind, including retired ones.
    pub fn sources_of(
        &self,
        name: &str,
    ) -> impl Iterator<Item = (&Arc<BackupSource>, &DataLocation)> {
        self.sources().filter_map(move |source| {
            Some((source, source.location().filter(|location| location.name == name)?))
        })
    }

    #[must_use]
    pub fn run(&self, id: BackupRunId) -> Option<&Arc<BackupRun>> {
        self.runs.get(&id)
    }

    /// Includes the last runs that have ended.
    pub fn runs(&self) -> impl Iterator<Item = &Arc<BackupRun>> {
        self.runs.values()
    }

    pub fn active_runs(&self) -> impl Iterator<Item = &Arc<BackupRun>> {
        self.runs().filter(|run| run.ended_at.is_none())
    }
}
