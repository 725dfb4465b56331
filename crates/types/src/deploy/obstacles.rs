//! Defines what keeps a command on one service from succeeding, beyond what the list of its tasks
//! shows.

use crate::TaskId;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceObstacles {
    /// For a sidecar, this includes the slots of its primary.
    pub dead_slots: Vec<DeadSlot>,
    /// The direct and indirect dependencies without a working task.
    pub dependencies: Vec<UnmetDependency>,
    /// The ids of the secrets and configs whose current version a rollback has rejected.
    pub rejected_payloads: Vec<String>,
    /// Whether a task of the current spec may exit with 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub may_exit: Option<bool>,
    /// Why a member does not stop yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_stop: Option<String>,
    /// The kept tasks whose health check has failed for a minute since the service last changed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unhealthy_tasks: Vec<TaskId>,
    /// A pending task whose constraints exclude the node of its data. Its error has the advice.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_apart_from_data: Option<TaskId>,
}

/// A slot that gets no further task until its service changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct DeadSlot {
    pub service: String,
    pub last_task: TaskId,
    pub is_canary: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct UnmetDependency {
    /// Names both services, and gives advice.
    pub message: String,
    /// Whether the dependency may still start without an operator.
    pub is_starting: bool,
}
