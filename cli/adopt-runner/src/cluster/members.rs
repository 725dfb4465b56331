//! Identifies our cluster and its nodes, and changes the role of a node.

use crate::hosts::{SwarmHost, SwarmHosts, on_each, read};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use swarm_client::Client;
use swarm_console::error::CliResult;
use swarm_console::wait::{require, retry};
use swarm_types::{Node, NodeId, Role, Swarm};

/// A label of our cluster. Its value is the id of Docker's.
pub(super) const ADOPTED_LABEL: &str = "swarm.adopt.cluster";

/// Returns the nodes of the local host's cluster. Fails unless that cluster adopts Docker's swarm.
pub(super) async fn read_members(local: &SwarmHost) -> CliResult<Vec<Node>> {
    let docker: Swarm = read(&local.docker, "/swarm").await?;
    let ours: Swarm = read(&local.agent, "/swarm").await?;
    let is_adopting =
        ours.spec.labels.get(ADOPTED_LABEL).is_some_and(|id| id == docker.id.as_str());
    require(is_adopting, describe_foreign_member(local))?;

    read(&local.agent, "/nodes").await
}

pub(super) fn describe_foreign_member(host: &SwarmHost) -> String {
    format!(
        "{}: the host is in a cluster that this adoption has not created; it must leave that \
         cluster first",
        host.name()
    )
}

/// Maps Docker's node ids to ours. A host that claims the id of another host causes an error.
pub(crate) async fn node_ids(hosts: &SwarmHosts) -> CliResult<BTreeMap<NodeId, NodeId>> {
    let pairs = on_each(hosts.iter(), async |host| {
        let id = NodeId::parse(&host.membership().await?.node_id)
            .map_err(|_| "the host is not in the new cluster; run `swarm adopt`")?;
        Ok((host.record.docker_node_id, id))
    });
    let ids = BTreeMap::from_iter(pairs.await?);

    require(
        BTreeSet::from_iter(ids.values()).len() == ids.len(),
        "two hosts report the same node id; compare `swarm info` on all hosts",
    )?;
    Ok(ids)
}

/// Demotes a node of either swarm, and waits until it has left the Raft membership. Both swarms
/// refuse to lose their quorum.
pub(crate) async fn ensure_worker(manager: &Client, id: NodeId) -> CliResult {
    retry("demote the manager", async || {
        let nodes: Vec<Node> = read(manager, "/nodes").await?;
        let Some(mut node) = nodes.into_iter().find(|node| node.id == id) else { return Ok(()) };

        if node.spec.role == Role::Manager {
            node.spec.role = Role::Worker;
            manager
                .post(&format!("/nodes/{id}/update"))
                .query("version", node.version.index.to_string())
                .json(&node.spec)
                .finish()
                .await?;
        }

        require(node.manager_status.is_none(), "it is still a member of the quorum")
    })
    .await
}

/// Returns `None` if autolock is off.
pub(crate) async fn read_unlock_key(manager: &SwarmHost) -> CliResult<Option<String>> {
    let response: Value = read(&manager.agent, "/swarm/unlockkey").await?;
    Ok(response["UnlockKey"].as_str().filter(|key| !key.is_empty()).map(str::to_owned))
}
