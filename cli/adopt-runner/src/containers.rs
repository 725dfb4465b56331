//! Lists and removes the containers of one engine.

use super::hosts::{SwarmHost, read};
use serde::Deserialize;
use serde_json::Value;
use swarm_adopt::{ContainerNetworks, HELPER_LABEL};
use swarm_client::RequestBuilder;
use swarm_console::error::CliResult;
use swarm_types::{Labels, NodeId};

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ListedContainer {
    pub(super) id: String,
    names: Vec<String>,
    state: String,
    pub(super) labels: Labels,
    host_config: Value,
    pub(super) network_settings: ContainerNetworks,
}

impl ListedContainer {
    pub(super) fn name(&self) -> &str {
        // The other names are those of links.
        self.names
            .iter()
            .map(|name| name.trim_start_matches('/'))
            .find(|name| !name.contains('/'))
            .unwrap_or(&self.id)
    }

    pub(super) fn is_running(&self) -> bool {
        !matches!(self.state.as_str(), "created" | "exited" | "dead" | "removing")
    }

    /// The name or id of the network on which the container was created. No request can change it.
    pub(super) fn network_mode(&self) -> &str {
        self.host_config["NetworkMode"].as_str().unwrap_or_default()
    }

    /// Returns the node if this is the container of a task. The labels alone prove nothing, because
    /// a committed image passes them on.
    pub(super) fn task_node(&self) -> Option<NodeId> {
        let task_id = self.labels.get("com.docker.swarm.task.id")?;
        if !self.name().ends_with(task_id) {
            return None;
        }

        NodeId::parse(self.labels.get("com.docker.swarm.node.id")?).ok()
    }

    pub(super) fn is_standalone(&self) -> bool {
        self.task_node().is_none() && !self.labels.contains_key(HELPER_LABEL)
    }
}

/// Includes the stopped containers.
pub(super) async fn list_containers(host: &SwarmHost) -> CliResult<Vec<ListedContainer>> {
    read(&host.docker, "/containers/json?all=1").await
}

/// Sends a `DELETE`. A missing object is no error.
pub(super) async fn ensure_deleted(request: RequestBuilder) -> CliResult {
    match request.finish().await {
        Err(error) if !error.is_not_found() => Err(error.into()),
        _ => Ok(()),
    }
}
