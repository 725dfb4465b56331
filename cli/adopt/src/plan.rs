//! Says what the adoption does with each object. All ids are Docker's. A plan holds no token, and
//! no data of a secret or config.

use crate::inventory::DockerTask;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};
use swarm_types::{
    ClusterId, Mount, NetworkCreate, Node, NodeId, PayloadSpec, ServiceId, ServiceSpec, TaskId,
    Timestamp, Version,
};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Plan {
    pub docker_cluster: ClusterId,
    /// The local manager comes first, then the other managers, then the workers. Host names are
    /// unique.
    pub nodes: Vec<Node>,
    /// The ingress network is the last, because it may need a free subnet.
    pub networks: Vec<NetworkCreate>,
    pub secrets: Vec<PayloadPlan>,
    pub configs: Vec<PayloadPlan>,
    /// In the order of their moves.
    pub groups: Vec<Group>,
    /// The services that an earlier run has moved. Their plans describe what Docker keeps of them.
    pub moved: BTreeSet<ServiceId>,
    pub volumes: Vec<VolumePlan>,
    /// The standalone containers that are on no network of the swarm.
    pub untouched_containers: Vec<ContainerPlan>,
    pub remarks: Remarks,
}

impl Plan {
    pub fn services(&self) -> impl Iterator<Item = &ServicePlan> {
        self.groups.iter().flat_map(|group| &group.services)
    }

    /// Falls back to the id.
    #[must_use]
    pub fn hostname(&self, id: NodeId) -> String {
        self.nodes
            .iter()
            .find(|node| node.id == id)
            .map_or_else(|| id.to_string(), |node| node.description.hostname.clone())
    }
}

/// Services and containers that change the swarm together.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Group {
    /// Names the stacks and the loose services, or else the containers.
    pub name: String,
    /// The names of the networks of the swarm that the group uses, without ingress.
    pub networks: Vec<String>,
    pub services: Vec<ServicePlan>,
    pub containers: Vec<ContainerPlan>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ServicePlan {
    pub docker_id: ServiceId,
    pub docker_version: Version,
    /// Docker's spec, unchanged.
    pub docker_spec: serde_json::Value,
    /// Our spec, with the assigned ports. [`crate::IdMap::translate`] puts our ids into it.
    pub spec: ServiceSpec,
    pub handover: Handover,
    /// The tasks that run in Docker. The service is as healthy as before when this many run.
    pub running_tasks: u64,
    /// The nodes on which the service has volumes or bind mounts. Empty if it may start anywhere.
    pub data_nodes: BTreeSet<NodeId>,
    /// The node of each running replica, by its slot in our cluster.
    pub slots: BTreeMap<u64, NodeId>,
    /// The services of the group that this one names in its settings, or routes to.
    pub calls: BTreeSet<String>,
    pub volumes: Vec<SlotVolume>,
    /// Mounts the anonymous volumes by name. `spec` has them. On a return they replace Docker's
    /// mounts with the same targets.
    pub anonymous_mounts: Vec<Mount>,
    /// The task that has these anonymous volumes. Its successor in Docker would get new ones.
    pub anonymous_task: Option<TaskId>,
}

impl ServicePlan {
    /// Whether the tasks that run in Docker now use the data that the plan has found.
    #[must_use]
    pub fn has_same_data(&self, tasks: &[DockerTask]) -> bool {
        if self.data_nodes.is_empty() {
            return true;
        }

        let is_in_place = |task: &DockerTask| match self.slots.get(&task.slot) {
            Some(node) => task.node_id == Some(*node),
            // The task of a global service has no slot.
            None if task.slot == 0 => true,
            None => task.node_id.is_some_and(|node| self.data_nodes.contains(&node)),
        };
        let has_same_anonymous_volumes =
            |task: &DockerTask| self.anonymous_task.is_none_or(|id| id == task.id);

        let mut running = tasks.iter().filter(|task| task.is_running());
        running.all(|task| is_in_place(task) && has_same_anonymous_volumes(task))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Handover {
    /// The new tasks start before the old ones stop.
    Overlap,
    /// The service must not run twice.
    StopFirst { reason: String },
    /// The service is scaled to 0 or has finished, and our spec starts no task. An update of
    /// Docker's service could run it again.
    Idle,
}

/// The node on which a slot has a local volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotVolume {
    pub volume: String,
    /// The slot in our cluster.
    pub slot: u64,
    pub node: NodeId,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerPlan {
    pub node: NodeId,
    pub id: String,
    pub name: String,
    pub is_running: bool,
    /// The names of its networks that belong to the swarm.
    pub networks: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PayloadPlan {
    pub docker_id: String,
    pub created_at: Timestamp,
    /// Has no data.
    pub spec: PayloadSpec,
    /// Supplies the value of a secret.
    pub file: Option<PathBuf>,
}

/// One copy of a volume. No copy moves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumePlan {
    pub name: String,
    pub node: NodeId,
    /// The services and containers that mount this copy.
    pub users: BTreeSet<String>,
}

/// What needs the operator. Each text starts with its object, and may contain control characters
/// from a worker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remarks {
    /// The adoption changes nothing while there is one. Each names the way out.
    pub blockers: BTreeSet<String>,
    pub notes: BTreeSet<String>,
}

pub(crate) const FILE_ADVICE: &str = " Put this into the stack file before its next deploy.";

impl Remarks {
    /// Returns the notes on the changes that a deploy of the old stack files would revert.
    pub fn file_changes(&self) -> impl Iterator<Item = &str> {
        self.notes.iter().filter_map(|note| note.strip_suffix(FILE_ADVICE))
    }

    pub(crate) fn block(&mut self, object: &str, text: impl std::fmt::Display) {
        self.blockers.insert(format!("{object}: {text}"));
    }

    pub(crate) fn note(&mut self, object: &str, text: impl std::fmt::Display) {
        self.notes.insert(format!("{object}: {text}"));
    }
}
