//! Runs a service with a sidecar while containers, agents, managers and hosts crash.
//!
//! The agent stops a sidecar only after its primary, and never lets it run on alone. In the end
//! each primary has one sidecar.

use super::{HEAL_TIMEOUT, NODES, World};
use crate::{
    client, intruder,
    topology::{addr, node_id},
};
use serde_json::json;
use std::{collections::BTreeMap, time::Duration};
use swarm_state::Task;
use swarm_types::{TaskId, TaskState, sidecar::SIDECAR_LABEL};

/// One in this many worlds has sidecars.
pub(super) const EVERY: u64 = 131;
const REPLICAS: usize = 3;
const FAULTS: usize = 8;
const FAULT_INTERVAL: Duration = Duration::from_secs(3);
/// After the exit of a primary, a connected agent stops the sidecar once a manager has confirmed
/// that exit. An election may come between.
const ALONE_MAX: Duration = Duration::from_secs(5);

pub(super) fn check_sidecars(world: &mut World) -> Result<(), String> {
    world.is_fault_free = false;
    create_services(world);
    world.until(HEAL_TIMEOUT, "the pairs do not start", are_paired)?;
    let mut alone_since = BTreeMap::new();
    for _ in 0..FAULTS {
        inject_fault(world);
        let end = world.now + FAULT_INTERVAL;
        while world.now < end {
            world.step()?;
            alone_since = lone_sidecars(world)
                .map(|id| (id, alone_since.get(&id).copied().unwrap_or(world.now)))
                .collect();
            if let Some((id, _)) =
                alone_since.iter().find(|(_, since)| world.now > **since + ALONE_MAX)
            {
                return Err(format!("sidecar {id} runs on without its primary"));
            }
        }
    }
    world.until(HEAL_TIMEOUT, "the pairs do not recover", are_paired)?;
    world.converge()
}

/// The world updates no sidecar, so only the end or a restart of its primary justifies a stop.
pub(super) fn check_stop(world: &World, host_index: usize, sidecar: &Task) -> Result<(), String> {
    // The managers have ended both tasks, so the agent stops their containers at the same time.
    if sidecar.status.state == TaskState::Orphaned {
        return Ok(());
    }

    let engine = &world.hosts[host_index].agent_setup.engine;
    match sidecar.primary().filter(|primary| {
        engine.running().contains(primary) && !engine.has_left_behind(*primary, sidecar.id)
    }) {
        Some(primary) => {
            Err(format!("sidecar {} was stopped while its primary {primary} ran", sidecar.id))
        }
        None => Ok(()),
    }
}

fn create_services(world: &mut World) {
    for (name, labels) in [("sidecar", json!({ SIDECAR_LABEL: "primary" })), ("primary", json!({}))]
    {
        let template = json!({
            "ContainerSpec": { "Image": "x" },
            "RestartPolicy": { "Condition": "any", "Delay": 100_000_000 },
            "Placement": { "Constraints": [format!("node.id!={}", node_id(intruder::HOST_INDEX))] },
        });
        let spec = json!({ "Name": name, "Labels": labels, "TaskTemplate": template, "Mode": { "Replicated": { "Replicas": REPLICAS } } });
        let connector = client::connector(&world.net, "operator");
        world.clients.spawn(async move {
            for host_index in (0..NODES).cycle() {
                match client::call(
                    &connector,
                    &addr(host_index),
                    "POST",
                    "/services/create",
                    Some(spec.clone()),
                )
                .await
                {
                    Some((201 | 409, _)) => return,
                    _ => tokio::time::sleep(Duration::from_millis(100)).await,
                }
            }
        });
    }
}

fn inject_fault(world: &mut World) {
    let host_index = world.rng.below(NODES);
    match world.rng.below(6) {
        0 => world.cut_power(host_index),
        1 => world.kill_agent(host_index),
        2 => (0..NODES).for_each(|host_index| world.kill_manager(host_index)),
        _ => {}
    }
    if let Some(&(sidecar, primary)) = running_sidecars(world, host_index).first() {
        let victim = if world.rng.percent(70) { primary } else { sidecar };
        world.record_event(format!("the process of task {victim} exits"));
        world.hosts[host_index].agent_setup.engine.die(victim, 1, String::new());
    }
}

/// Returns each running sidecar of a host with its primary.
fn running_sidecars(world: &World, host_index: usize) -> Vec<(TaskId, TaskId)> {
    let running = world.hosts[host_index].agent_setup.engine.running();
    running.into_iter().filter_map(|id| Some((id, world.newest.task(id)?.primary()?))).collect()
}

/// Skips the agents that have restarted and have no assignment yet, because a simulated agent keeps
/// no records.
fn lone_sidecars(world: &World) -> impl Iterator<Item = TaskId> {
    (0..NODES).flat_map(|host_index| {
        let setup = &world.hosts[host_index].agent_setup;
        let agent = setup.running.lock().expect("the lock is not poisoned").clone();
        let is_connected = agent.is_some_and(|agent| agent.session.borrow().manager.is_some());
        let running = setup.engine.running();
        running_sidecars(world, host_index)
            .into_iter()
            .filter(move |(_, primary)| is_connected && !running.contains(primary))
            .map(|(id, _)| id)
    })
}

fn are_paired(world: &World) -> bool {
    let mut primaries = Vec::from_iter(
        (0..NODES)
            .flat_map(|host_index| running_sidecars(world, host_index))
            .map(|(_, primary)| primary),
    );
    let tasks = world
        .newest
        .service_named("primary")
        .into_iter()
        .flat_map(|service| world.newest.tasks_of_service(service.id));
    let mut running = Vec::from_iter(
        tasks.filter(|task| task.status.state == TaskState::Running).map(|task| task.id),
    );
    primaries.sort();
    running.sort();
    running.len() == REPLICAS && primaries == running
}
