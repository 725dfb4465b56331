//! Takes the hosts out of our cluster after an undo. The programs stay installed.

use super::members::{ensure_worker, read_members};
use crate::hosts::{SwarmHost, SwarmHosts, on_each, read};
use serde_json::Value;
use swarm_console::error::CliResult;
use swarm_console::wait::{require, retry};
use swarm_types::{LocalNodeState, NodeState, Role};

/// The local manager leaves last, so an interrupted run still finds the cluster.
pub(crate) async fn dissolve(hosts: &SwarmHosts) -> CliResult {
    let local = hosts.local();
    // An interrupted adoption may have installed only some agents.
    let memberships =
        on_each(hosts.iter(), async |host| Ok(swarm_hosts::observe(&host.host).await?.agent))
            .await?;
    if memberships[0].as_ref().is_none_or(|info| info.local_node_state == LocalNodeState::Inactive)
    {
        return Ok(());
    }

    let nodes = retry("read the new cluster", async || read_members(local).await).await?;
    let services: Vec<Value> = read(&local.agent, "/services").await?;
    let names: Vec<_> =
        services.iter().filter_map(|service| service["Spec"]["Name"].as_str()).collect();
    require(
        names.is_empty(),
        format!(
            "the new cluster has services that Docker lacks; remove them first: {}",
            names.join(", ")
        ),
    )?;

    let mut members = Vec::new();
    for node in &nodes {
        let member = hosts
            .iter()
            .zip(&memberships)
            .find(|(_, info)| info.as_ref().is_some_and(|info| info.node_id == node.id.as_str()));
        match member {
            Some((host, _)) if std::ptr::eq(host, local) => {}
            Some((host, _)) => members.push((host, node.id)),
            // No agent reports this node id, for example because its host left in an earlier run.
            None => {
                let has_left = hosts
                    .iter()
                    .zip(&memberships)
                    .any(|(host, info)| info.is_some() && host.name() == node.description.hostname);
                let is_harmless = node.status.state == NodeState::Unknown
                    || (has_left && node.spec.role == Role::Worker);
                let name = &node.description.hostname;
                require(
                    is_harmless,
                    format!(
                        "node {name} of the new cluster was not reached; start its agent, or \
                         remove the node"
                    ),
                )?;
            }
        }
    }

    for (host, id) in &members {
        host.run_step(ensure_worker(&local.agent, *id)).await?;
    }
    on_each(members.iter().map(|(host, _)| *host), leave).await?;
    local.run_step(leave(local)).await
}

async fn leave(host: &SwarmHost) -> CliResult {
    retry("leave the new cluster", async || {
        if host.membership().await?.local_node_state != LocalNodeState::Inactive {
            host.agent.post("/swarm/leave").query("force", "1").finish().await?;
        }
        Ok(())
    })
    .await
}
