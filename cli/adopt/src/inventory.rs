//! Describes a Docker swarm as its manager and its engines report it.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use swarm_types::{
    ClusterId, Config, Labels, Network, Node, NodeId, Secret, ServiceId, TaskId, TaskSpec,
    TaskState, TaskStatus, Timestamp, Version,
};

/// Marks the services and containers that the adoption itself creates in Docker. A plan skips them.
pub const HELPER_LABEL: &str = "swarm.adopt.helper";

#[derive(Debug, Clone)]
pub struct Inventory {
    pub cluster: ClusterId,
    pub has_external_ca: bool,
    /// The manager on which the command runs.
    pub local_node: NodeId,
    pub nodes: Vec<Node>,
    /// Stays JSON, so that the plan can name the fields that our types lack.
    pub services: Vec<Value>,
    pub tasks: Vec<DockerTask>,
    /// The networks of the swarm, and the predefined ones that a service names by id.
    pub networks: Vec<Network>,
    pub secrets: Vec<Secret>,
    pub configs: Vec<Config>,
    pub engines: BTreeMap<NodeId, EngineInventory>,
    /// The digests that a registry has confirmed, by the name of an unpinned image and the id of
    /// the image that runs.
    pub registry_digests: BTreeMap<(String, String), String>,
    /// The images for whose registry the operator has a login.
    pub images_with_login: BTreeSet<String>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DockerTask {
    #[serde(rename = "ID")]
    pub id: TaskId,
    pub created_at: Timestamp,
    /// The attachment of a standalone container has no service.
    #[serde(rename = "ServiceID")]
    pub service_id: Option<ServiceId>,
    #[serde(rename = "NodeID")]
    pub node_id: Option<NodeId>,
    #[serde(default)]
    pub slot: u64,
    pub spec: TaskSpec,
    pub status: TaskStatus,
    pub desired_state: TaskState,
    pub job_iteration: Option<Version>,
}

/// A worker may lie in every field.
#[derive(Debug, Clone, Default)]
pub struct EngineInventory {
    /// Includes the stopped ones.
    pub containers: Vec<EngineContainer>,
    pub volumes: BTreeMap<String, EngineVolume>,
    /// The id that each unpinned image of a service has on this engine now.
    pub image_ids: BTreeMap<String, String>,
}

/// An entry of `GET /containers/json`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EngineContainer {
    pub id: String,
    pub names: Vec<String>,
    pub image: String,
    #[serde(rename = "ImageID")]
    pub image_id: String,
    pub state: String,
    pub labels: Labels,
    pub mounts: Vec<ContainerMount>,
    pub network_settings: ContainerNetworks,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ContainerMount {
    /// Empty unless the mount is a volume.
    pub name: String,
    pub source: String,
    pub destination: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ContainerNetworks {
    pub networks: BTreeMap<String, Value>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EngineVolume {
    pub name: String,
    pub driver: String,
    pub options: BTreeMap<String, String>,
}

/// The operator's responses to blockers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Choices {
    /// The secrets whose values come from files.
    pub secret_files: BTreeMap<String, std::path::PathBuf>,
    /// The host with the current copy of a volume.
    pub volume_nodes: BTreeMap<String, String>,
    /// The services that start on new anonymous volumes.
    pub renew_anonymous_volumes: BTreeSet<String>,
}

impl Inventory {
    pub(crate) fn hostname(&self, id: NodeId) -> String {
        self.nodes
            .iter()
            .find(|node| node.id == id)
            .map_or_else(|| id.to_string(), |node| node.description.hostname.clone())
    }

    pub(crate) fn hostnames<'a>(&self, ids: impl IntoIterator<Item = &'a NodeId>) -> String {
        let names: BTreeSet<_> = ids.into_iter().map(|id| self.hostname(*id)).collect();
        Vec::from_iter(names).join(", ")
    }

    pub(crate) fn copies_of(&self, name: &str) -> impl Iterator<Item = (NodeId, &EngineVolume)> {
        self.engines
            .iter()
            .filter_map(move |(node, engine)| Some((*node, engine.volumes.get(name)?)))
    }

    pub(crate) fn containers(&self) -> impl Iterator<Item = (NodeId, &EngineContainer)> {
        self.engines
            .iter()
            .flat_map(|(node, engine)| engine.containers.iter().map(|container| (*node, container)))
    }

    #[must_use]
    pub fn container_of(&self, task: &DockerTask) -> Option<&EngineContainer> {
        let id = &task.status.container_status.as_ref()?.container_id;
        self.engines.get(&task.node_id?)?.containers.iter().find(|container| container.id == *id)
    }
}

impl DockerTask {
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.status.state == TaskState::Running && self.desired_state == TaskState::Running
    }

    #[must_use]
    pub fn image(&self) -> &str {
        self.spec.container_spec.as_ref().map_or("", |container| &container.image)
    }
}

impl EngineContainer {
    /// The other names belong to legacy links.
    pub(crate) fn name(&self) -> &str {
        self.names
            .iter()
            .map(|name| name.trim_start_matches('/'))
            .find(|name| !name.contains('/'))
            .unwrap_or(&self.id)
    }

    /// The labels alone prove nothing, because a committed image passes them on.
    pub(crate) fn is_standalone(&self) -> bool {
        let task_id = self.labels.get("com.docker.swarm.task.id");
        let is_task = task_id.is_some_and(|id| !id.is_empty() && self.name().ends_with(id));
        !is_task && !self.labels.contains_key(HELPER_LABEL)
    }

    #[must_use]
    pub fn is_running(&self) -> bool {
        matches!(self.state.as_str(), "running" | "paused" | "restarting")
    }
}

impl ContainerMount {
    /// Whether the name has the form that an engine gives to an anonymous volume.
    #[must_use]
    pub fn has_generated_name(&self) -> bool {
        is_generated_name(&self.name)
    }
}

pub(crate) fn is_generated_name(volume: &str) -> bool {
    volume.len() == 64 && volume.bytes().all(|byte| byte.is_ascii_hexdigit())
}
