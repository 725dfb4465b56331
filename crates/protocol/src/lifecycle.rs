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
    /// The task does not listen yet. It is in service only while no sibling is ready.
    #[serde(skip_serializing_if = "swarm_types::is_default")]
    pub awaits_port: bool,
    /// Set for each task of a service with `swarm.primary`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<MemberStanding>,
}

/// Which connections a task of the service `db` gets, if that has `swarm.primary`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberStanding {
    /// The only task in service.
    Primary,
    /// `replicas.db` leads to the task.
    Replica,
    /// Another claim outranks that of the task. Only `tasks.db` leads to it.
    Outranked,
    /// The task has a claim, its node is down, and `db` has no primary. It keeps its connections,
    /// because only its agent may be gone. It stays in service if it was the last primary.
    Unconfirmed,
    /// The task starts, stops or is unhealthy.
    Unavailable,
}

impl MemberStanding {
    /// Whether the clients that reached the task as the primary may stay connected.
    #[must_use]
    pub fn keeps_clients(self) -> bool {
        matches!(self, Self::Primary | Self::Unconfirmed)
    }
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
