//! Defines the verdict on a service: whether its last change has worked.

use crate::{ServiceId, TaskId, Timestamp, text_enum::text_enum};
use serde::{Deserialize, Serialize};

/// The managers compute it, and clients only show it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceProgress {
    pub name: String,
    #[serde(rename = "ID")]
    pub id: Option<ServiceId>,
    pub phase: ServicePhase,
    /// The ready tasks of the new spec, or the completed tasks of a job.
    pub ready: u64,
    pub desired: u64,
    /// What the service waits for, or why it has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<ProgressCause>,
    /// Says the cause in words.
    pub message: String,
    /// The task whose log explains the failure.
    pub failed_task: Option<TaskId>,
    /// A sentence that says how to repair a failure.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub repair: String,
    /// Earlier failures do not count. A client that waits repeats this time in its next request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// The ids of the secrets and configs whose current version a rollback has rejected.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rejected_payloads: Vec<String>,
}

text_enum! {
    /// `skipped` means that the deployment ended before the turn of the service.
    #[derive(Default)]
    ServicePhase as "ServicePhase" {
        #[default] Waiting = "waiting",
        Updating = "updating",
        Canary = "canary",
        Done = "done",
        Unchanged = "unchanged",
        Failed = "failed",
        RolledBack = "rolled back",
        Skipped = "skipped",
    }
}

text_enum! {
    /// Why a service is not done.
    #[derive(Default)]
    ProgressCause as "ProgressCause" {
        /// Tasks are on their way, and nothing has gone wrong.
        #[default] Starting = "starting",
        /// All tasks are ready, and have yet to show that they keep running.
        Verifying = "verifying",
        /// Replicas above the count still run.
        Stopping = "stopping",
        /// A member does not stop before the others can do without it.
        HeldStop = "held stop",
        NotListening = "not listening",
        /// Another program of a node answers on a port of the service.
        PortTaken = "port taken",
        NoNode = "no node",
        /// The constraints exclude the node of a task's data.
        ApartFromData = "apart from data",
        /// The node of a task reports another error, and tries again.
        Blocked = "blocked",
        Crashing = "crashing",
        /// The restart policy gives a slot no further task.
        NotRestarted = "not restarted",
        Unhealthy = "unhealthy",
        ReloadFailed = "reload failed",
        NoPrimary = "no primary",
        UpdatePaused = "update paused",
        Sidecar = "sidecar",
        Dependency = "dependency",
    }
}
