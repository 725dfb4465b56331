//! Keeps a successor pending while the only replica of a service that restarts in place waits for
//! its node.
//!
//! For example, Grafana has its dashboards in its container on n1, which reboots. Its successor
//! gets no node for five minutes, and says so. The services that Grafana must run with, or with
//! which it shares a volume, wait too. They would otherwise pull it away after its return.

use crate::{
    accounting::affinities::Affinities,
    kept_tasks::{awaits_update, is_bound_to, is_of_former_site},
    planning_pass::PlanningPass,
    slots::SlotKey,
};
use std::{collections::BTreeMap, time::Duration};
use swarm_data::volumes::binding::Binding;
use swarm_specs::{
    SpecConstraints,
    predicates::{is_on_node, is_replica, is_stop_final, is_unplaced, restarts_in_place},
    service_status::replicas,
};
use swarm_state::{Node, State, Task};
use swarm_types::{
    Extensions, NodeId, TaskId, TaskState, causes::NO_NODE, schedule::format_duration,
};

/// Runs before the scheduler, and tells it which successors get no node yet.
pub(crate) fn hold_successors(planning: &mut PlanningPass<'_>) {
    let state = planning.state;
    let mut waits_by_node = BTreeMap::new();

    for (service, key) in planning.absent_replicas.clone() {
        let tasks = planning.tasks(service, key);
        let Some(absent) = tasks.iter().find(|task| task.is_absent()) else { continue };
        let Some(node) = planning.node(absent.node_id) else { continue };

        let waits = waits_by_node
            .entry(node.id())
            .or_insert_with(|| find_node_waits(state, &planning.loads.affinities, node.id()));
        let Some(wait) = waits.get(&absent.id).copied() else { continue };
        let until = node.state_since.after(wait);
        if until <= planning.now || is_of_former_site(state, absent, node) {
            continue;
        }

        // A restore has tied the task's project to another node, so the container cannot return.
        let tie = state
            .spec(absent.spec)
            .and_then(|spec| SpecConstraints::of_template(spec).tied_node(state));
        if tie.is_some_and(|tied| tied != node.id()) {
            continue;
        }

        planning.dirty_set.mark_at(until, service, Some(key));
        for successor in tasks.iter().filter(|task| is_unplaced(task)) {
            // Sticky data holds the successor without a limit, and has advice of its own.
            let binding = planning.volumes.binding(successor, planning.templates);
            if !matches!(binding, Binding::Node { node: home, .. } if home == node.id()) {
                planning.held_successors.insert(successor.id, explain_wait(node, wait));
            }
        }
    }
}

/// Runs before the scheduler, and tells it which successors get no node during a reboot.
pub(crate) fn hold_for_reboots(planning: &mut PlanningPass<'_>) {
    for ((service, slot), node) in planning.reboots.waiting_slots.clone() {
        let hostname = planning.state.hostname(node);
        let reason = format!(
            "{NO_NODE} (waiting for the reboot of node {hostname}, which keeps a container that \
             restarts in place; `swarm node drain {hostname}` ends the wait)"
        );

        // The move of a volume has chosen the node of its successor.
        for task in planning.tasks(service, SlotKey::Number(slot)).iter() {
            if is_unplaced(task) && task.node_id.is_none() {
                planning.held_successors.insert(task.id, reason.clone());
            }
        }
    }
}

/// Returns how long each task of the node waits for it. A primary stands for its sidecars.
fn find_node_waits(
    state: &State,
    affinities: &Affinities,
    node: NodeId,
) -> BTreeMap<TaskId, Duration> {
    let tasks = Vec::from_iter(
        state
            .tasks_of_node(node)
            .filter(|task| is_replica(task) && is_on_node(task) && !is_stop_final(task)),
    );
    let mut unvisited =
        Vec::from_iter(tasks.iter().filter_map(|task| Some((*task, own_wait(state, task)?))));

    let mut waits: BTreeMap<TaskId, Duration> = BTreeMap::new();
    while let Some((task, wait)) = unvisited.pop() {
        if waits.get(&task.id).is_some_and(|known| *known >= wait) {
            continue;
        }

        waits.insert(task.id, wait);
        let bound = tasks.iter().filter(|other| is_bound_to(state, affinities, other, task));
        unvisited.extend(bound.map(|other| (*other, wait)));
    }

    waits
}

/// Returns the longest wait that the labels of the task's service and of its sidecars ask for.
fn own_wait(state: &State, task: &Task) -> Option<Duration> {
    let service = state.service(task.service_id?)?;
    // A container that has not started has no files.
    if replicas(service) != 1 || task.is_canary() || task.status.state < TaskState::Starting {
        return None;
    }

    let group = state.sidecars_of(&service.current.spec).chain([service]);
    let wait = group
        .filter(|member| restarts_in_place(member))
        .map(|member| Extensions::parse(&member.current.spec.labels).0.restart.node_wait)
        .max()?;

    if awaits_update(state, service, task) || wait.is_zero() { None } else { Some(wait) }
}

fn explain_wait(node: &Node, wait: Duration) -> String {
    format!(
        "{NO_NODE} (waiting up to {} for node {}, which is down and keeps a container that \
         restarts in place; drain the node to end the wait)",
        format_duration(wait),
        node.api.description.hostname
    )
}
