//! Decides whether a service without a task in service is about to have one again, so that the
//! proxies hold its requests.
//!
//! For example, a restore stops the only task of `wiki`, and the successor has no node until the
//! files are in place. The rule knows nothing of restores. It sees a slot with a new task, whose
//! former task has neither failed nor lost its node. A new cause of replacement thus needs no case.
//!
//! A successor that fits nowhere counts too, because it may wait only for a port or a volume that
//! another task is about to free. The proxies bound each hold.

use crate::{
    predicates::{ended_by_itself, is_desired, is_live, is_node_gone, restarts_in_place},
    slots::SlotKey,
};
use std::collections::BTreeMap;
use swarm_state::{State, Task};
use swarm_types::{ServiceId, TaskState};

/// Why a service has no task in service for a moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceGap {
    /// The leader has stopped a task that worked, and a successor is on its way.
    Replacement,
    /// A node starts a container again in place.
    Restart,
}

/// Returns `None` while a task serves, and during an outage. The result depends on the service, its
/// tasks, their nodes and the settings of the cluster.
#[must_use]
pub fn find_gap(state: &State, service: ServiceId) -> Option<ServiceGap> {
    let tasks = || state.tasks_of_service(service);
    if tasks().any(|task| task.is_in_service()) {
        return None;
    }

    if has_planned_successor(state, service) {
        Some(ServiceGap::Replacement)
    } else if tasks().any(|task| is_restarting(state, task)) {
        Some(ServiceGap::Restart)
    } else {
        None
    }
}

fn has_planned_successor(state: &State, service: ServiceId) -> bool {
    let tasks = || state.tasks_of_service(service);

    let mut former_tasks = BTreeMap::new();
    for task in tasks().filter(|task| !is_new(task) && task.desired_state < TaskState::Remove) {
        let newest = former_tasks.entry(SlotKey::of(task)).or_insert(task);
        if newest.created_at < task.created_at {
            *newest = task;
        }
    }

    let may_have_served = !keeps_history(state) || tasks().any(|task| task.running_since.is_some());
    tasks().filter(|task| is_new(task)).any(|task| match former_tasks.get(&SlotKey::of(task)) {
        // The replacement continues after a failed successor, for example as a rollback.
        _ if task.is_part_of_update() || task.is_part_of_move() => true,
        Some(former) => !has_failed(former) && !has_lost_node(state, former),
        // A global service has changed its nodes, or the former task is deleted.
        None => may_have_served && !task.has_restart_delay(),
    })
}

/// Includes a task that has failed to start, until the planner has decided what follows it.
fn is_new(task: &Task) -> bool {
    is_desired(task) && task.running_since.is_none() && task.status.restarts.is_none()
}

fn keeps_history(state: &State) -> bool {
    let spec = state.cluster().map(|cluster| &cluster.api.spec.orchestration);
    !matches!(spec.and_then(|spec| spec.task_history_retention_limit), Some(0 | 1))
}

/// The leader itself rejects a task that no longer fits its node.
fn has_failed(task: &Task) -> bool {
    ended_by_itself(task) && !task.status.is_rejected_by_enforcer()
}

fn has_lost_node(state: &State, task: &Task) -> bool {
    task.node_id.is_some_and(|node| is_node_gone(state, node))
}

/// The agent reports the end of the process before the engine confirms it.
fn is_restarting(state: &State, task: &Task) -> bool {
    if !is_live(task) || has_lost_node(state, task) {
        return false;
    }

    let service = task.service_id.and_then(|id| state.service(id));
    let will_restart =
        task.status.has_exited() && service.is_some_and(|service| restarts_in_place(service));
    will_restart || task.status.is_restarting()
}
