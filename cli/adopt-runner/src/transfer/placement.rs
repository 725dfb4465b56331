//! Controls where a swarm assigns tasks, by pausing its nodes. Docker does not know where a volume
//! is, and no constraint names a slot.

use super::orchestrator::{Orchestrator, StoredObject};
use super::signals::announce;
use crate::{adoption_journal::Journal, cluster, hosts::SwarmHosts};
use futures_util::future::try_join_all;
use std::collections::BTreeSet;
use swarm_adopt::transfer::{ServiceRecord, Side, parking};
use swarm_console::error::CliResult;
use swarm_console::output::warn;
use swarm_console::wait::{REQUEST_TIMEOUT, complete_all, poll};
use swarm_types::{Availability, Node, NodeId};

/// Leaves only these nodes active. The running tasks of a paused node continue.
pub(super) async fn pause_nodes(
    orchestrator: Orchestrator<'_>,
    journal: &mut Journal,
    active: &[NodeId],
) -> CliResult {
    let mut nodes: Vec<Node> = orchestrator.get("/nodes").await?;
    if let Some(node) = nodes
        .iter()
        .find(|node| active.contains(&node.id) && node.spec.availability == Availability::Drain)
    {
        return Err(format!(
            "node {} has the data, but is drained in {}: activate it",
            node.description.hostname, orchestrator.side
        )
        .into());
    }

    nodes.retain(|node| {
        let is_active = node.spec.availability == Availability::Active;
        let should_be_active = active.contains(&node.id);
        is_active != should_be_active
    });
    journal.commit(|adoption| {
        for node in &nodes {
            // A second pause keeps the availability from before the first.
            let pause = adoption.pauses.entry(orchestrator.side).or_default();
            pause.availabilities.entry(node.id).or_insert(node.spec.availability);
        }
    })?;

    let changes = nodes.iter().map(|node| {
        let availability =
            if active.contains(&node.id) { Availability::Active } else { Availability::Pause };
        (node.id, availability)
    });
    set_availabilities(orchestrator, changes).await
}

/// Keeps a deploy in Docker from starting a second writer of a volume, once all groups have moved.
///
/// After a reboot, Docker attaches the helper of a standalone container only on an active node.
pub(crate) async fn pause_docker(hosts: &SwarmHosts, journal: &mut Journal) -> CliResult {
    let docker = Orchestrator::new(hosts, Side::Docker);
    let containers = journal.adoption.groups.iter().flat_map(|group| &group.containers);
    let mut active: Vec<Node> = docker.get("/nodes").await?;
    active.retain(|node| {
        node.spec.availability == Availability::Active
            && containers.clone().any(|container| container.node == node.id)
    });
    pause_nodes(docker, journal, &Vec::from_iter(active.iter().map(|node| node.id))).await?;

    let exception =
        if active.is_empty() { "" } else { ", except those with standalone containers" };
    announce(&format!(
        "Docker's nodes stay paused{exception}. Deploy nothing there: a second task could damage \
         a volume."
    ));
    Ok(())
}

/// Restores the availabilities. Each unsettled service must be parked or placed by now.
pub(super) async fn resume_nodes(
    orchestrator: Orchestrator<'_>,
    journal: &mut Journal,
) -> CliResult {
    let Some(pause) = journal.adoption.pauses.get(&orchestrator.side) else { return Ok(()) };

    // The operator may have drained or removed a node since an interruption.
    let nodes: Vec<Node> = orchestrator.get("/nodes").await?;
    let undrained = nodes.iter().filter(|node| node.spec.availability != Availability::Drain);
    let earlier =
        undrained.filter_map(|node| Some((node.id, *pause.availabilities.get(&node.id)?)));
    set_availabilities(orchestrator, earlier).await?;

    journal.commit(|adoption| drop(adoption.pauses.remove(&orchestrator.side)))
}

/// Makes both swarms safe after a switch that did not complete. It needs only the managers, so a
/// lost host keeps no node paused.
pub(crate) async fn recover(hosts: &SwarmHosts, journal: &mut Journal) -> CliResult {
    while let Some((side, pause)) = journal.adoption.pauses.first_key_value() {
        let orchestrator = Orchestrator::new(hosts, *side);
        complete_all(pause.unsettled_services.iter().map(|name| orchestrator.withdraw_tasks(name)))
            .await?;
        resume_nodes(orchestrator, journal).await?;
    }
    Ok(())
}

async fn set_availabilities(
    orchestrator: Orchestrator<'_>,
    nodes: impl Iterator<Item = (NodeId, Availability)>,
) -> CliResult {
    let updates = nodes.map(async |(node, availability)| {
        orchestrator
            .update(&format!("/nodes/{node}"), |spec| {
                spec["Availability"] = availability.as_str().into()
            })
            .await
    });
    complete_all(updates).await
}

/// Unparks services, each slot on the node of its data, and leaves the nodes resumed.
pub(super) async fn start_services(
    orchestrator: Orchestrator<'_>,
    journal: &mut Journal,
    services: &[&ServiceRecord],
) -> CliResult {
    let reads = services.iter().map(|service| orchestrator.require(&service.name));
    let stored_services = try_join_all(reads).await?;

    let mut unbound = Vec::new();
    for (service, stored) in services.iter().zip(stored_services) {
        if !parking::is_parked(&stored.spec) {
            continue;
        }
        orchestrator.clear_slots(&stored).await?;

        let has_slots_with_data = service.replicas > 0 && !service.data_nodes.is_empty();
        let is_placed_by_cluster = orchestrator.side == Side::Swarm && service.is_pinned;
        if !has_slots_with_data || is_placed_by_cluster {
            unbound.push((stored, service));
            continue;
        }

        journal.commit(|adoption| {
            adoption.mark_unsettled(orchestrator.side, [service.name.clone()])
        })?;
        place_slots(orchestrator, journal, &stored, service)
            .await
            .map_err(|error| error.context(&format!("service {}", service.name)))?;
    }

    resume_nodes(orchestrator, journal).await?;
    let starts = unbound
        .iter()
        .map(|(stored, service)| scale(orchestrator, stored, service, service.replicas));
    complete_all(starts).await
}

/// A new replica gets the lowest free slot.
async fn place_slots(
    orchestrator: Orchestrator<'_>,
    journal: &mut Journal,
    stored: &StoredObject,
    service: &ServiceRecord,
) -> CliResult {
    let old_tasks: BTreeSet<_> =
        orchestrator.tasks(stored).await?.iter().map(|task| task.id).collect();
    let our_ids = if orchestrator.side == Side::Swarm {
        Some(cluster::node_ids(orchestrator.hosts).await?)
    } else {
        None
    };

    // A slot that had neither a task nor a volume takes a node whose data no other slot uses, or
    // else any node with data.
    let present = service.data_nodes.iter().filter(|node| orchestrator.hosts.get(**node).is_ok());
    let unused = present.clone().filter(|node| service.slots.values().all(|used| used != *node));
    let mut spare_nodes = unused.chain(present.cycle());

    for slot in 1..=service.replicas {
        let planned = service.slots.get(&slot);
        let Some(&node) = planned.or_else(|| spare_nodes.next()) else {
            warn(&format!(
                "WARNING: service {} stays at 0 replicas, because its data was on a removed node",
                service.name
            ));
            break;
        };
        let host = orchestrator.hosts.get(node)?.name();
        let node = match &our_ids {
            Some(ids) => *ids.get(&node).ok_or(format!("{host} has left the cluster"))?,
            None => node,
        };

        // With one active node, the scheduler has no other place for the new slot.
        pause_nodes(orchestrator, journal, &[node]).await?;
        scale(orchestrator, stored, service, slot).await?;
        poll(REQUEST_TIMEOUT, async || {
            let mut tasks = orchestrator.tasks(stored).await?;
            tasks.retain(|task| task.slot == slot && !old_tasks.contains(&task.id));
            let is_assigned = tasks.iter().any(|task| task.node_id == Some(node));
            let has_error = tasks.iter().any(|task| !task.status.err.is_empty());
            // A slot without a planned node has no data, so it may start elsewhere later.
            if is_assigned || (planned.is_none() && has_error) {
                return Ok(());
            }

            let reason = tasks.first().map_or("it has no task", |task| &task.status.err);
            Err(format!(
                "{} does not assign slot {slot} to {host}, which has its data: {reason}",
                orchestrator.side
            )
            .into())
        })
        .await?;
    }
    Ok(())
}

async fn scale(
    orchestrator: Orchestrator<'_>,
    stored: &StoredObject,
    service: &ServiceRecord,
    count: u64,
) -> CliResult {
    let edit = |spec: &mut _| {
        parking::unpark(spec, count);
        if orchestrator.side == Side::Docker {
            parking::replace_mounts(spec, &service.anonymous_mounts);
        }
    };
    orchestrator.update_service(stored, edit).await
}
