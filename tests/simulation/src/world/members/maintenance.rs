//! Runs whole operations on the members of a healed cluster. During the faults few of them end.

use super::{MEMBER_VOLUME, MEMBERS, describe_difference, list_live_members};
use crate::{
    topology::{NODES, node_id},
    world::{HEAL_TIMEOUT, World, requests::post},
};
use serde_json::json;
use std::time::Duration;
use swarm_specs::is_up_to_date;
use swarm_state::Task;
use swarm_types::{Availability, NodeId, REBOOT_LABEL, restart::RESTART_LABEL};

/// Gives the planner time for a wrong stop, also on slow disks.
const SICKNESS: Duration = Duration::from_secs(4);

type Operation = fn(&mut World) -> Result<(), String>;

const OPERATIONS: [Operation; 4] = [update, reboot_primary, move_primary, restore];

/// Starts no operation after `end`.
pub(in crate::world) fn check_maintenance(world: &mut World, end: Duration) -> Result<(), String> {
    // A host without power keeps its routes to stopped tasks until it returns.
    world.is_fault_free = false;

    let first = world.rng.below(OPERATIONS.len());
    for operation in OPERATIONS.iter().cycle().skip(first).take(OPERATIONS.len()) {
        if world.now < end {
            operation(world)?;
        }
    }
    Ok(())
}

fn update(world: &mut World) -> Result<(), String> {
    world.record_event("the operator updates the members".to_owned());
    let service = world.newest.service_named(MEMBERS).expect("no client removes it").clone();
    let mut spec = json!(*service.current.spec);
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = json!("x:maintenance");
    // The quorum alone must keep the members from stopping together.
    spec["UpdateConfig"]["Parallelism"] = json!(0);

    require_one_handover(world, |world| {
        let path = format!("/services/{}/update?version={}", service.id, service.version.index);
        post(world, &path, &spec)
    })
}

/// The drain must wait for a replica that is sick.
fn reboot_primary(world: &mut World) -> Result<(), String> {
    world.record_event("the operator reboots the host of the primary".to_owned());
    let primary = find_primary(world);
    let node = primary.node_id.expect("the primary runs");
    let host_index = (0..NODES).find(|index| node_id(*index) == node).expect("a host has it");

    let members = Vec::from_iter(list_live_members(&world.newest).map(|task| task.id));
    let replica = members.into_iter().find(|id| *id != primary.id).expect("it has replicas");
    world.database.fail_check(replica, world.now + SICKNESS);
    world.until(HEAL_TIMEOUT, "a failed check is not reported", |world| {
        world.newest.task(replica).is_some_and(|task| task.is_failing_check())
    })?;

    // A member that restarts in place would run until its host shuts down.
    let service = world.newest.service_named(MEMBERS).expect("no client removes it");
    let is_kept = service.current.spec.labels.contains_key(RESTART_LABEL);
    set_availability(world, node, Availability::Drain)?;
    world.until(HEAL_TIMEOUT, "the drain does not end", |world| {
        let has_stopped = list_live_members(&world.newest).all(|task| task.id != primary.id);
        has_stopped || is_kept && world.database.is_healthy(replica, world.now)
    })?;

    world.cut_power(host_index);
    world.until(HEAL_TIMEOUT, "the host does not return", |world| {
        world.hosts[host_index].agent_setup.has_session()
    })?;
    set_availability(world, node, Availability::Active)?;
    wait_until_settled(world)
}

fn move_primary(world: &mut World) -> Result<(), String> {
    world.record_event("the operator moves the volume of the primary".to_owned());
    let node = find_primary(world).node_id.expect("the primary runs");

    require_one_handover(world, |world| {
        post(world, &format!("/swarm/volumes/{MEMBER_VOLUME}/move?from={node}"), &json!({}))
    })
}

fn restore(world: &mut World) -> Result<(), String> {
    world.record_event("the operator restores the members".to_owned());
    let former = Vec::from_iter(list_live_members(&world.newest).map(|task| task.id));

    post(world, &format!("/swarm/volumes/{MEMBER_VOLUME}/restore"), &json!({}))?;
    wait_until_settled(world)?;

    match list_live_members(&world.newest).find(|task| former.contains(&task.id)) {
        Some(task) => Err(format!("member {} has outlasted a restore", task.id)),
        None => Ok(()),
    }
}

fn require_one_handover(
    world: &mut World,
    start: impl FnOnce(&mut World) -> Result<(), String>,
) -> Result<(), String> {
    let (promotions, handovers) = (world.database.promotions, world.database.handovers);

    start(world)?;
    wait_until_settled(world)?;

    match (world.database.promotions - promotions, world.database.handovers - handovers) {
        (1, 1) => Ok(()),
        (all, planned) => Err(format!("it took {all} promotions, and {planned} by a hook")),
    }
}

fn find_primary(world: &World) -> Task {
    let primary = world.database.primary().and_then(|id| world.newest.task(id));
    Task::clone(primary.expect("the members have settled"))
}

fn wait_until_settled(world: &mut World) -> Result<(), String> {
    let settled = world.until(HEAL_TIMEOUT, "the maintenance does not end", |world| {
        let state = &world.newest;
        let is_moving = state.volumes().active_moves().any(|it| it.volumes.contains(MEMBER_VOLUME));
        let is_current = list_live_members(state).all(|task| is_up_to_date(state, task));
        !is_moving && is_current && describe_difference(world).is_none()
    });
    settled.map_err(|what| format!("{what}: {}", describe_difference(world).unwrap_or_default()))
}

/// A drain is that of a reboot.
fn set_availability(
    world: &mut World,
    id: NodeId,
    availability: Availability,
) -> Result<(), String> {
    let node = &world.newest.node(id).expect("no client removes a node").api;
    let path = format!("/nodes/{id}/update?version={}", node.version.index);
    let mut spec = json!({ "Role": node.spec.role, "Availability": availability });
    if availability == Availability::Drain {
        spec["Labels"] = json!({ REBOOT_LABEL: "active,1" });
    }

    post(world, &path, &spec)
}
