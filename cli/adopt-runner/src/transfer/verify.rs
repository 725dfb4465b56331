//! Checks a service right before it stops, and finds the nodes that have its data.

use super::orchestrator::{Orchestrator, is_live};
use crate::cluster;
use std::collections::BTreeMap;
use swarm_adopt::transfer::{Concurrency, ServiceRecord, Side};
use swarm_client::paths;
use swarm_console::error::CliResult;
use swarm_types::{Node, NodeId, volumes::VolumeUse};

/// Returns the record with the present nodes of its slots.
pub(super) async fn verify_service(
    source: Orchestrator<'_>,
    record: &ServiceRecord,
) -> CliResult<ServiceRecord> {
    let mut service = record.clone();
    let verified = async {
        if service.concurrency == Concurrency::Idle
            && source.tasks_by_name(&service.name).await?.iter().any(is_live)
        {
            return Err(format!(
                "it has started a task in {}: wait until the task ends, or stop it",
                source.side
            )
            .into());
        }

        match source.side {
            Side::Docker => verify_in_docker(source, &service).await,
            Side::Swarm if service.data_nodes.is_empty() || service.replicas == 0 => Ok(()),
            Side::Swarm => locate_in_swarm(source, &mut service).await,
        }
    };

    verified.await.map_err(|error| error.context(&format!("service {}", record.name)))?;
    Ok(service)
}

/// Fails if our service would start with an older spec, or on other data than Docker's tasks use
/// now.
async fn verify_in_docker(docker: Orchestrator<'_>, service: &ServiceRecord) -> CliResult {
    let stored = docker.require(&service.name).await?;
    if !service.matches(&stored.spec, &service.docker_digest) {
        return Err("it was changed in Docker after the plan".into());
    }
    if service.data_nodes.is_empty() {
        return Ok(());
    }

    let tasks = docker.tasks(&stored).await?;
    let desired = tasks.iter().filter(|task| is_live(task));
    for (slot, node) in desired.filter_map(|task| Some((task.slot, task.node_id?))) {
        // A slot above the number of replicas has another number in our cluster.
        let keeps_number = (1..=service.replicas).contains(&slot);
        let has_left_planned_node =
            keeps_number && service.slots.get(&slot).is_some_and(|planned| *planned != node);
        if !service.data_nodes.contains(&node) || has_left_planned_node {
            return Err(format!(
                "Docker has moved a task to {} after the plan",
                docker.hosts.get(node)?.name()
            )
            .into());
        }
    }

    for (host, container) in docker.running_containers(&stored).await? {
        let has_planned_volumes = service
            .anonymous_mounts
            .iter()
            .all(|planned| container.mounts.iter().any(|mount| mount.name == planned.source));
        if !has_planned_volumes {
            return Err(format!(
                "Docker has restarted it with a new anonymous volume on {} after the plan",
                host.name()
            )
            .into());
        }
    }
    Ok(())
}

/// The record of a volume counts before the node of a task. A slot with neither keeps its node.
async fn locate_in_swarm(swarm: Orchestrator<'_>, service: &mut ServiceRecord) -> CliResult {
    let Some(stored) = swarm.find(&service.name).await? else { return Ok(()) };
    let tasks = swarm.tasks(&stored).await?;
    let mut slots: BTreeMap<u64, NodeId> = tasks
        .iter()
        .filter(|task| is_live(task))
        .filter_map(|task| Some((task.slot, task.node_id?)))
        .collect();

    let nodes: Vec<Node> = swarm.get("/nodes").await?;
    let path = format!("{}?service={}", paths::LIST_VOLUME_USES, stored.id);
    for used in swarm.get::<Vec<VolumeUse>>(&path).await? {
        let named =
            Vec::from_iter(nodes.iter().filter(|node| node.description.hostname == used.node));
        let [node] = named[..] else {
            return Err(format!(
                "volume {0} is on {1}, and no single node has this name; if that node is lost, \
                 run `swarm volume forget {0}`",
                used.volume, used.node
            )
            .into());
        };
        slots.insert(used.slot, node.id);
    }

    let ids = cluster::node_ids(swarm.hosts).await?;
    for (slot, node) in slots {
        let Some((docker_node, _)) = ids.iter().find(|(_, ours)| **ours == node) else {
            return Err(format!(
                "its data is on node {node}, which is not in Docker's swarm: run \
                 `swarm volume move`"
            )
            .into());
        };
        service.slots.insert(slot, *docker_node);
        service.data_nodes.insert(*docker_node);
    }
    Ok(())
}
