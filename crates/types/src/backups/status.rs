//! Defines the requests and responses of the endpoints that manage the cluster's backups.

use crate::backups::{BackupKey, BackupTarget, epochs::RestoredState};
use crate::{
    BackupRunId, BackupSourceId, Finding, NodeId, Timestamp, backups::policy::Retention,
    text_enum::text_enum,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt};

/// An absent setting keeps its stored value, or else gets its default.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BackupEnableRequest {
    pub target: BackupTarget,
    pub key: BackupKey,
    /// A cron expression.
    pub schedule: Option<String>,
    pub timezone: Option<String>,
    pub keep: Option<Retention>,
    /// No snapshot expires before this age, in nanoseconds.
    pub min_age: Option<u64>,
    /// Accepts a target that lacks the recorded backups. The cluster then forgets them.
    #[serde(default)]
    pub force: bool,
    /// Takes the target from another swarm, whose backups then stop.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub take_over: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BackupEnableResponse {
    #[serde(flatten)]
    pub settings: BackupSettingsStatus,
    /// The backup that the request has started. Null if the request has changed only the settings
    /// of backups that are complete.
    #[serde(rename = "RunID")]
    pub run_id: Option<BackupRunId>,
    /// Names each manager that could not be asked to test the target, with the cause.
    #[serde(default)]
    pub unproven_managers: Vec<String>,
}

/// An empty field selects everything that the client sees.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupSelection {
    pub names: BTreeSet<String>,
    pub stack: String,
    /// The host name or the id of the node that has the data, or had it last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BackupListing {
    /// Null if backups were never enabled.
    pub settings: Option<BackupSettingsStatus>,
    pub sources: Vec<BackupSourceStatus>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BackupSettingsStatus {
    /// Empty for a client of named stacks.
    #[serde(rename = "URL")]
    pub url: String,
    pub schedule: String,
    pub timezone: String,
    pub keep: Retention,
    /// No snapshot expires before this age, in nanoseconds.
    pub min_age: u64,
    /// Null while backups are disabled or another swarm owns the target, and in a rehearsal.
    pub next_run_at: Option<Timestamp>,
    /// Null while backups are disabled, and in a rehearsal.
    pub owner: Option<BackupTargetOwner>,
    /// Null unless `swarm restore URL` has started the swarm.
    pub restored_from: Option<RestoredState>,
    /// A warning if deleted backups still take space in the bucket, and a note if the leader cannot
    /// tell. Null otherwise, and for a client of named stacks.
    pub deleted_data: Option<Finding>,
}

text_enum! {
    #[derive(Default)]
    BackupTargetOwner as "BackupTargetOwner" {
        /// The leader has yet to claim the target for the present epoch.
        #[default] Pending = "pending",
        ThisSwarm = "this swarm",
        /// This swarm has stopped its backups.
        OtherSwarm = "other swarm",
    }
}

text_enum! {
    #[derive(Default)]
    BackupSourceKind as "BackupSourceKind" {
        State = "state",
        Images = "images",
        #[default] Volume = "volume",
        Bind = "bind",
    }
}

text_enum! {
    #[derive(Default)]
    BackupCondition as "BackupCondition" {
        Failed = "failed",
        /// The last verification has failed.
        Unverified = "verification failed",
        Overdue = "overdue",
        /// The data is suddenly much smaller, so retention keeps the earlier snapshots.
        Shrunk = "shrunk",
        Unpruned = "prune failed",
        NotCovered = "not covered",
        /// The first backup is still to come.
        #[default] Pending = "pending",
        Running = "running",
        Ok = "ok",
        /// The data gets no more backups, and its snapshots stay.
        Retired = "retired",
    }
}

#[derive(
    Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "PascalCase")]
pub struct BackupSourceName {
    pub kind: BackupSourceKind,
    /// `state`, `images`, the name of a volume or of an image, or the path of a bind.
    pub name: String,
    /// A host name. Empty for the state and the images.
    pub node: String,
    #[serde(rename = "NodeID")]
    pub node_id: Option<NodeId>,
    pub stack: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BackupSourceStatus {
    /// Null for data without a repository.
    #[serde(rename = "ID")]
    pub id: Option<BackupSourceId>,
    #[serde(flatten)]
    pub source: BackupSourceName,
    pub condition: BackupCondition,
    /// Explains the condition. May be empty.
    pub reason: String,
    /// Whether the row is not covered, and so makes the backups incomplete.
    #[serde(default)]
    pub is_missing: bool,
    /// The argument of `restic -r`. Empty for a client of named stacks.
    pub repository: String,
    pub snapshot_count: usize,
    /// Newest first. Only the newest, unless the request names the source.
    pub snapshots: Vec<BackupSnapshotStatus>,
    /// The end of the last verification, if it has passed.
    pub verified_at: Option<Timestamp>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BackupSnapshotStatus {
    /// restic's id.
    #[serde(rename = "ID")]
    pub id: String,
    pub time: Timestamp,
    pub files: u64,
    pub bytes: u64,
    /// The growth of the repository.
    pub added_bytes: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct StartedBackupRun {
    #[serde(rename = "ID")]
    pub id: BackupRunId,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BackupRunStatus {
    #[serde(rename = "ID")]
    pub id: BackupRunId,
    pub is_verification: bool,
    pub started_at: Timestamp,
    pub ended_at: Option<Timestamp>,
    pub steps: Vec<BackupStepStatus>,
    /// After the end, the problems of the sources whose step has succeeded.
    pub warnings: Vec<String>,
    /// After the end of a backup, what a restore would lack. Covers all services that the client
    /// sees, also those without data in this run.
    #[serde(default)]
    pub omissions: Vec<BackupOmission>,
}

/// Something that a service needs, that does not come back, and that no label excludes.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BackupOmission {
    pub service: String,
    /// Empty for a service outside stacks.
    pub stack: String,
    /// Names the mount or the image, and the remedy.
    pub message: String,
}

text_enum! {
    #[derive(Default)]
    BackupStepState as "BackupStepState" {
        #[default] Waiting = "waiting",
        Running = "running",
        Succeeded = "succeeded",
        Failed = "failed",
    }
}

/// The part of a run that concerns one source.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BackupStepStatus {
    #[serde(flatten)]
    pub source: BackupSourceName,
    pub state: BackupStepState,
    pub error: String,
    pub done_bytes: u64,
    /// Zero while it is unknown. After a success, the size of the newest snapshot.
    pub total_bytes: u64,
    /// After a success, what the newest snapshot has added to the repository.
    pub added_bytes: u64,
}

impl fmt::Display for BackupSourceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.node_id.is_some() {
            write!(f, "{} on {}", self.name, self.node)
        } else {
            write!(f, "the {}", self.name)
        }
    }
}
