//! Decides whether a service without a task in service is about to have one again, so that the
//! proxies hold its requests.
//!
//! For example, a restore stops the only task of `wiki`, and the successor has no node until the
//! files are in place. The rule sees a slot with a new task, whose former task has neither failed
//! nor lost its node. A new cause of replacement thus needs no case.
//!
//! A successor that fits nowhere counts for a short time, because it may wait only for a port or a
//! volume that another task is about to free.

use crate::slots::SlotKey;
use std::collections::BTreeMap;
use swarm_data::volumes::mounts::slot_data;
use swarm_specs::predicates::{
    ended_by_itself, is_desired, is_live, is_node_gone, is_on_node, is_stop_final,
    restarts_in_place,
};
use swarm_state::{State, Task};
use swarm_types::{ServiceId, TaskState};

/// Why a service has no task in service for a moment. A later variant deserves a longer hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServiceGap {
    /// A node starts a container again in place.
    Restart,
    /// A planned replacement has no node for its successor, or a successor has failed or does not
    /// listen yet.
    Stalled,
    /// A planned replacement or a reboot is under way.
    Planned,
}

/// Returns `None` during an outage, and while a task serves on a node that does not reboot. The
/// result depends on the service, its tasks, their nodes and the settings of the cluster.
#[must_use]
pub fn find_gap(state: &State, service: ServiceId) -> Option<ServiceGap> {
    let tasks = || state.tasks_of_service(service);
    if tasks().any(|task| task.is_in_service() && !is_on_rebooting_node(state, task)) {
        return None;
    }

    // The hold begins early, because a host that shuts down may report no exit.
    let mut current = tasks().filter(|task| is_on_node(task) && !is_stop_final(task));
    if current.any(|task| is_on_rebooting_node(state, task)) {
        return Some(ServiceGap::Planned);
    }

    match find_replacement_gap(state, service) {
        None if tasks().any(|task| is_restarting(state, task)) => Some(ServiceGap::Restart),
        gap => gap,
    }
}

fn find_replacement_gap(state: &State, service: ServiceId) -> Option<ServiceGap> {
    let tasks = || state.tasks_of_service(service).map(|task| &**task);

    let mut former_tasks = BTreeMap::new();
    for task in tasks().filter(|task| !is_new(task) && task.desired_state < TaskState::Remove) {
        let newest = former_tasks.entry(SlotKey::of(task)).or_insert(task);
        if newest.created_at < task.created_at {
            *newest = task;
        }
    }

    let may_have_served =
        !keeps_history(state) || tasks().any(|task| task.running_since.is_some() && !is_new(task));
    let gaps = tasks().filter(|task| is_new(task)).filter_map(|task| {
        let former = former_tasks.get(&SlotKey::of(task)).copied();
        judge_successor(state, task, former, may_have_served)
    });
    gaps.max()
}

fn judge_successor(
    state: &State,
    task: &Task,
    former: Option<&Task>,
    may_have_served: bool,
) -> Option<ServiceGap> {
    let is_marked = task.is_part_of_update() || task.is_part_of_move();
    let is_planned = match former {
        Some(former) if has_failed(former) => false,
        Some(former) => !has_lost_node(state, former) || is_on_rebooting_node(state, former),
        // A global service has changed its nodes, or the former task is deleted.
        None => may_have_served && !task.has_restart_delay(),
    };
    if !is_planned {
        // The replacement continues after a failed successor, for example as a rollback.
        return if is_marked { Some(ServiceGap::Stalled) } else { None };
    }

    // The program may never open its port.
    if task.awaits_port() {
        return Some(ServiceGap::Stalled);
    }

    let awaits_former =
        former.is_some_and(|former| is_on_node(former) || is_on_rebooting_node(state, former));
    if is_on_node(task) || awaits_former || awaits_data(state, task) {
        Some(ServiceGap::Planned)
    } else {
        Some(ServiceGap::Stalled)
    }
}

fn awaits_data(state: &State, task: &Task) -> bool {
    let mut moves = state.volumes().active_moves();
    moves.any(|moving| !slot_data(state, task.spec, task.slot).is_disjoint(&moving.all_volumes()))
}

fn is_on_rebooting_node(state: &State, task: &Task) -> bool {
    task.node_id.and_then(|id| state.node(id)).is_some_and(|node| node.api.spec.is_rebooting())
}

/// Includes a task that has failed to start, until the planner has decided what follows it. Also
/// includes a task that does not listen yet, and a kept one until its health check has a result.
fn is_new(task: &Task) -> bool {
    let awaits_check = task.awaits_first_pass() && !task.is_failing_check();
    is_desired(task)
        && (task.running_since.is_none() || awaits_check)
        && task.status.restarts.is_none()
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
