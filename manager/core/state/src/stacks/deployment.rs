//! Defines the progress of a deployment. It holds everything that a new leader needs to continue.

use super::revision::RevisionService;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use swarm_types::{
    ServiceId, StackRevisionId, TaskId, Timestamp,
    deploy::{Outcome, PayloadVersions, ServicePhase},
    is_default,
};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StackDeployment {
    pub number: u64,
    pub author: DeploymentAuthor,
    /// The revision whose specs the steps write.
    pub target: StackRevisionId,
    /// The revision to which a failure returns.
    pub fallback: Option<StackRevisionId>,
    /// A rollback has no order, and starts no canary.
    pub is_rollback: bool,
    pub outcome: Outcome,
    pub message: String,
    pub timeout_seconds: u64,
    /// The time of the last step, or of the verdict.
    pub progressed_at: Timestamp,
    pub steps: Vec<DeploymentStep>,
    /// The steps whose failure has caused the return to `fallback`.
    pub failed_steps: Vec<DeploymentStep>,
    /// The services to remove after the last step, by name.
    pub prune: BTreeMap<String, ServiceBaseline>,
    /// The versions that were current at the start. A version that another client has made current
    /// since then stays current.
    pub payload_baseline: PayloadVersions,
    /// Empty in a rollback, and after the verdict.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub displaced: Vec<DisplacedService>,
}

/// A pruned service that was removed early, because its successor needs a port in host mode, or a
/// service that stays and yields a port or a route. It returns if that successor fails.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DisplacedService {
    pub service: RevisionService,
    /// The services that were created with one of its ports. Its return removes them.
    pub added_successors: BTreeSet<String>,
    pub phase: ReturnPhase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReturnPhase {
    /// The deployment has not failed.
    NotDue,
    Due,
    /// The service exists again, and the verdict waits for its tasks.
    Begun,
}

/// The client with whose rights each step runs, in the form of the headers that name it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeploymentAuthor {
    pub subject: String,
    pub caller: String,
    /// Whether the client has started this deployment with `--ignore-quorum`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ignores_quorum: bool,
}

/// The deployment of one service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeploymentStep {
    pub name: String,
    pub phase: ServicePhase,
    /// `None` until the service exists.
    pub baseline: Option<ServiceBaseline>,
    pub started_at: Timestamp,
    /// Whether this deployment has written the service, or has taken over its update. Otherwise the
    /// update status is an earlier one.
    pub owns_update: bool,
    /// The count that this step, or a failed deployment before it, has overwritten. A rollback
    /// returns to it.
    #[serde(skip_serializing_if = "is_default")]
    pub former_replicas: Option<u64>,
    /// The reason of a failure.
    #[serde(skip_serializing_if = "is_default")]
    pub message: String,
    #[serde(skip_serializing_if = "is_default")]
    pub failed_task: Option<TaskId>,
}

/// A service as the deployment has found or written it. A difference reveals the change of another
/// client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceBaseline {
    pub id: ServiceId,
    pub revision_index: u64,
    pub replicas: Option<u64>,
}
