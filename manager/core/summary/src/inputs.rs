//! Defines the data that the manager passes to every summary.

use serde::Serialize;
use swarm_access::View;
use swarm_health::{Tally, Usage};
use swarm_state::IdMap;
use swarm_types::{NodeId, ServiceId, TaskId, Timestamp};

pub struct Inputs<'a> {
    pub view: &'a View,
    pub now: Timestamp,
    pub usage: &'a LatestUsage,
    /// It must come from a view with the same state and the same rights.
    pub tally: &'a Tally,
    pub managers: &'a [ManagerState],
}

/// A member of Raft, as the leader sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ManagerState {
    pub node: NodeId,
    pub is_leader: bool,
    pub is_reachable: bool,
}

/// The recent samples of the whole cluster. An object without one has no entry.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LatestUsage {
    pub tasks: IdMap<TaskId, Usage>,
    pub services: IdMap<ServiceId, Usage>,
    pub nodes: IdMap<NodeId, NodeUsage>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeUsage {
    /// Includes the processes outside of tasks.
    pub host: Usage,
    pub disk: Option<Disk>,
}

/// The file system of an engine, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Disk {
    pub total: u64,
    pub used: u64,
}
