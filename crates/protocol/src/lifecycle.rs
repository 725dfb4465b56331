//! What a node must know about the task of another node, to decide whether their connections are
//! lost.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskLifecycle {
    pub fate: TaskFate,
    /// Counts the restarts in place. After a power failure the new process has the same address,
    /// and the old one has closed no connection.
    pub restarts: u64,
    /// The task is out of service because its container has exited. Its node may restart it while
    /// no manager can announce that.
    #[serde(skip_serializing_if = "swarm_types::is_default")]
    pub is_between_runs: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TaskFate {
    /// Nothing has replaced the task, although its node may be down.
    #[default]
    Stays,
    /// The task is replaced, but may serve until its successor runs.
    AwaitsSuccessor,
    /// The agent stops the task as soon as it has a session.
    Stops,
}
