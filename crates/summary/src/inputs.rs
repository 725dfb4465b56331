//! Defines the data that the manager passes to every summary.

use crate::Tally;
use serde::Serialize;
use swarm_access::View;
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

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Usage {
    #[serde(rename = "CPU")]
    pub nano_cpus: u64,
    #[serde(rename = "Memory")]
    pub memory_bytes: u64,
}

impl Usage {
    /// Returns the value for the sort keys `cpu` and `memory`, and zero for all others.
    pub(crate) fn rank(usage: Option<Self>, sort_key: &str) -> u64 {
        match (usage, sort_key) {
            (Some(usage), "cpu") => usage.nano_cpus,
            (Some(usage), "memory") => usage.memory_bytes,
            _ => 0,
        }
    }
}

/// Saturates, because a node may report any number.
impl std::ops::Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            nano_cpus: self.nano_cpus.saturating_add(other.nano_cpus),
            memory_bytes: self.memory_bytes.saturating_add(other.memory_bytes),
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeUsage {
    /// Includes the processes outside of tasks.
    pub host: Usage,
    pub disk: Option<Disk>,
}

/// The file system of an engine, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Disk {
    pub total: u64,
    pub used: u64,
}
