//! Verifies that nothing depends on Docker's swarm any more. Changes nothing.

use crate::cluster::{NodeAddresses, node_ids, read_unlock_key};
use crate::containers::{ListedContainer, list_containers};
use crate::hosts::{SwarmHost, SwarmHosts, on_each, read};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use swarm_adopt::HELPER_LABEL;
use swarm_client::Client;
use swarm_console::error::{CliError, CliResult};
use swarm_console::output::warn;
use swarm_console::wait::require;
use swarm_types::{Network, Node, NodeId, NodeState, Reachability, SCOPE_SWARM};

/// Describes Docker's swarm before its end. All ids are Docker's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FinishRecord {
    pub(super) moved_services: BTreeSet<String>,
    /// The names by id.
    pub(super) networks: BTreeMap<String, String>,
    pub(super) managers: BTreeMap<NodeId, NodeAddresses>,
}

/// Also prints warnings about what the end of Docker's swarm deletes.
pub(crate) async fn check(
    hosts: &SwarmHosts,
    moved_services: &BTreeSet<String>,
) -> CliResult<FinishRecord> {
    let local = hosts.local();
    check_services(local, moved_services).await?;

    let ids = node_ids(hosts).await?;
    check_nodes(&read::<Vec<Node>>(&local.docker, "/nodes").await?)
        .map_err(|error| error.context("Docker's swarm"))?;
    let mut ours: Vec<Node> = read(&local.agent, "/nodes").await?;
    ours.retain(|node| node.manager_status.is_some() || ids.values().any(|id| *id == node.id));
    check_nodes(&ours).map_err(|error| error.context("the new cluster"))?;

    let networks: Vec<Network> = read(&local.docker, "/networks").await?;
    let networks = networks
        .into_iter()
        .filter(|network| network.scope == SCOPE_SWARM)
        .map(|network| (network.id, network.name))
        .collect();
    on_each(hosts.iter(), async |host| {
        let script = "command -v ip || \
                      { echo the program ip is missing, install iproute2 >&2; exit 1; }";
        host.host.run(script).await?;
        check_containers(host, &networks).await
    })
    .await?;

    let managers = hosts.iter().filter(|host| host.record.is_manager);
    let managers = on_each(managers, async |host| {
        Ok((host.record.docker_node_id, NodeAddresses::observe(host).await?))
    })
    .await?;

    warn_of_losses(local).await?;
    Ok(FinishRecord {
        moved_services: moved_services.clone(),
        networks,
        managers: managers.into_iter().collect(),
    })
}

pub(crate) fn confirm() -> CliResult<bool> {
    swarm_console::prompt::confirm(
        "All hosts leave Docker's swarm, which deletes it. `swarm adopt undo` is then impossible. \
         Continue?",
    )
}

pub(super) fn check_nodes(nodes: &[Node]) -> CliResult {
    nodes.iter().try_for_each(|node| {
        let name = &node.description.hostname;
        require(node.status.state == NodeState::Ready, format!("node {name} is not ready"))?;

        let is_reachable = node
            .manager_status
            .as_ref()
            .is_none_or(|status| status.reachability == Reachability::Reachable);
        require(is_reachable, format!("the manager on {name} is unreachable"))
    })
}

pub(super) async fn check_services(local: &SwarmHost, moved: &BTreeSet<String>) -> CliResult {
    let mut services = read_names(&local.docker, "/services").await?;
    services.retain(|id, _| !moved.contains(id));
    let describe = |name| {
        format!("Docker's service {name} has not moved; run `swarm adopt`, or remove the service")
            .into()
    };
    CliError::join(services.values().map(describe).collect())
}

/// Returns the containers of Docker's tasks, which have all stopped.
pub(super) async fn check_containers(
    host: &SwarmHost,
    networks: &BTreeMap<String, String>,
) -> CliResult<Vec<ListedContainer>> {
    let (tasks, others): (Vec<_>, Vec<_>) = list_containers(host)
        .await?
        .into_iter()
        .partition(|container| container.task_node() == Some(host.record.docker_node_id));
    let running = tasks.iter().filter(|task| task.is_running());
    let mut problems: Vec<_> = running
        .map(|task| format!("Docker still runs the task {}; stop its service first", task.name()))
        .collect();

    let present: Vec<Network> = read(&host.docker, "/networks").await?;
    let is_local = |key: &str| {
        present.iter().any(|network| network.name == key && network.scope != SCOPE_SWARM)
    };
    for container in others.iter().filter(|container| container.is_standalone()) {
        let attached = &container.network_settings.networks;
        let used = networks.iter().filter(|(id, name)| {
            attached.contains_key(*id) || (attached.contains_key(*name) && !is_local(name))
        });
        for (_, name) in used {
            problems.push(format!(
                "container {} is still on Docker's network {name}; disconnect or remove it",
                container.name()
            ));
        }
    }

    CliError::join(problems.into_iter().map(|problem| host.host.error(problem).into()).collect())
        .map(|()| tasks)
}

async fn warn_of_losses(local: &SwarmHost) -> CliResult {
    for kind in ["service", "secret", "config"] {
        let path = format!("/{kind}s");
        let ours = BTreeSet::from_iter(read_names(&local.agent, &path).await?.into_values());
        let in_docker = read_names(&local.docker, &path).await?;
        for name in in_docker.values().filter(|name| !ours.contains(*name)) {
            warn(&format!(
                "WARNING: {kind} {name} exists only in Docker's swarm, and is deleted with it."
            ));
        }
    }

    if read_unlock_key(local).await?.is_some() {
        warn(
            "WARNING: autolock is on, and the managers restart. Store the key from \
             `swarm unlock-key` first.",
        );
    }
    Ok(())
}

/// Returns the names by id, without the adoption's own objects.
async fn read_names(manager: &Client, path: &str) -> CliResult<BTreeMap<String, String>> {
    let objects: Vec<Value> = read(manager, path).await?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let objects = objects.iter().filter(|object| object["Spec"]["Labels"][HELPER_LABEL].is_null());
    Ok(objects.map(|object| (text(&object["ID"]), text(&object["Spec"]["Name"]))).collect())
}
