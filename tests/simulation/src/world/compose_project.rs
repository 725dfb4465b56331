//! Runs two services with the labels and the tie that `stack deploy --compose` writes, in the world
//! of `whole_stack.rs`.
//!
//! 1. Both services are tied to one node, also while a restore or an adoption changes it.
//! 2. A task that has run outlasts each crash, reboot and absence, and so keeps its container.
//! 3. Each volume has one writer, which finds all writes.

use super::{
    HEAL_TIMEOUT, NODES, World,
    requests::post,
    steady_services::{create_service, list_containers},
    whole_stack::tasks_of,
};
use crate::{client, data::write_sticky, host::volumes::SimulatedVolumes, topology::node_id};
use serde_json::{Value, json};
use std::{collections::BTreeSet, time::Duration};
use swarm_specs::{SpecConstraints, service_status::replicas};
use swarm_state::{CopyState, State, Task};
use swarm_types::{
    Availability, NodeId, STACK_LABEL, TaskId, TaskState,
    anonymous_volumes::ANONYMOUS_LABEL,
    deploy::{COMPOSE_LABEL, NODE_CONSTRAINT},
    members::UNHEALTHY_LABEL,
    restart::RESTART_LABEL,
    volumes::{STICKY_LABEL, WRITERS_LABEL},
};

const STACK: &str = "photos";
/// Each service has a volume of the same name.
pub(super) const SERVICES: [&str; 2] = ["photos_db", "photos_web"];
/// Each write wakes an agent. The volumes of `data.rs` cover the races within a tick.
const WRITE_INTERVAL_MS: u32 = 200;

/// Returns once the services are stored.
pub(super) fn create(world: &mut World) -> Result<(), String> {
    let node = node_id(world.rng.below(NODES));
    for name in SERVICES {
        let connector = client::connector(&world.net, "operator");
        world.clients.spawn(create_service(connector, build_spec(name, node)));
    }

    world.until(HEAL_TIMEOUT, "the Compose project was not created", |world| {
        SERVICES.iter().all(|name| world.newest.service_named(name).is_some())
    })
}

fn build_spec(name: &str, node: NodeId) -> Value {
    let labels = json!({
        STACK_LABEL: STACK,
        COMPOSE_LABEL: "true",
        RESTART_LABEL: "in-place",
        UNHEALTHY_LABEL: "keep",
        ANONYMOUS_LABEL: "slot",
        STICKY_LABEL: "true",
        WRITERS_LABEL: "one",
    });
    let mount = json!({ "Type": "volume", "Source": name, "Target": "/data" });
    let template = json!({
        "ContainerSpec": { "Image": "x", "Mounts": [mount] },
        "RestartPolicy": { "Condition": "any", "Delay": 100_000_000 },
        "Placement": { "Constraints": [format!("{NODE_CONSTRAINT}{node}")] },
    });

    let mode = json!({ "Replicated": { "Replicas": 1 } });
    json!({ "Name": name, "Labels": labels, "TaskTemplate": template, "Mode": mode })
}

/// Checks the third rule.
pub(super) fn run_containers(volumes: &SimulatedVolumes, now: Duration) -> Result<(), String> {
    if !now.subsec_millis().is_multiple_of(WRITE_INTERVAL_MS) {
        return Ok(());
    }
    SERVICES.iter().try_for_each(|name| write_sticky(volumes, name))
}

/// Follows the tasks through the committed states, for the first two rules.
#[derive(Default)]
pub(super) struct ProjectTrace {
    /// The planner may act on an older state, so a reason to end never expires.
    may_end: BTreeSet<TaskId>,
}

impl ProjectTrace {
    pub(super) fn check(&mut self, before: &State, now: &State) -> Result<(), String> {
        let ties = list_ties(now);
        if ties.len() > 1 {
            return Err(format!("the Compose project is tied to several nodes: {ties:?}"));
        }

        for name in SERVICES {
            for task in tasks_of(before, name).filter(|task| runs(task)) {
                if has_reason_to_end(before, name, task) || has_reason_to_end(now, name, task) {
                    self.may_end.insert(task.id);
                }

                let later = now.task(task.id);
                if !self.may_end.contains(&task.id) && later.is_none_or(|later| !runs(later)) {
                    return Err(format!("{name} has lost the container of {}: {later:?}", task.id));
                }
            }
        }
        Ok(())
    }
}

fn runs(task: &Task) -> bool {
    task.desired_state == TaskState::Running && task.status.state == TaskState::Running
}

/// Whether the operator has drained the node, scaled the service to 0, or replaced its data.
fn has_reason_to_end(state: &State, name: &str, task: &Task) -> bool {
    let Some(node) = task.node_id.and_then(|id| state.node(id)) else { return true };

    let is_drained = node.api.spec.availability == Availability::Drain;
    let is_stopped = state.service_named(name).is_some_and(|service| replicas(service) == 0);
    let mut volumes = SERVICES.iter().filter_map(|name| state.volumes().named(name));
    let is_replaced = volumes.any(|volume| {
        let copy = volume.copies.get(&node.id());
        let is_given_up =
            copy.is_some_and(|copy| copy.state == CopyState::Kept || copy.recovery.is_some());
        is_given_up || volume.move_id.is_some()
    });
    is_drained || is_stopped || is_replaced
}

fn list_ties(state: &State) -> BTreeSet<Option<NodeId>> {
    let services = SERVICES.iter().filter_map(|name| state.service_named(name));
    services.map(|service| SpecConstraints::of(&service.current.spec).tied_node(state)).collect()
}

/// Returns the index of the host of the project, unless that is at another site.
pub(super) fn find_host(state: &State) -> Option<usize> {
    let tie = list_ties(state).pop_first()??;
    (0..NODES).find(|host_index| node_id(*host_index) == tie)
}

/// Describes the first service that has too few or too many containers.
pub(super) fn describe_difference(world: &World) -> Option<String> {
    for name in SERVICES {
        let count = replicas(world.newest.service_named(name)?);
        if list_containers(world, name).len() as u64 != count {
            let statuses = Vec::from_iter(tasks_of(&world.newest, name).map(|task| &task.status));
            return Some(format!("{name} needs {count} containers: {statuses:?}"));
        }
    }
    None
}

/// Returns once the specs are stored.
pub(super) fn scale(world: &mut World, count: u64) -> Result<(), String> {
    world.record_event(format!("the operator scales the Compose project to {count}"));

    for name in SERVICES {
        loop {
            let service = world.newest.service_named(name).expect("no client removes it").clone();
            if replicas(&service) == count {
                break;
            }

            let mut spec = json!(*service.current.spec);
            spec["Mode"]["Replicated"]["Replicas"] = json!(count);
            let path = format!("/services/{name}/update?version={}", service.version.index);
            post(world, &path, &spec)?;
        }
    }
    Ok(())
}
