//! Checks that tasks end only for a reason, and that their containers then stop.
//!
//! 1. An absence ends no task that nothing has replaced. For example, the node of a sticky database
//!    is down for five seconds, and no client has changed anything. The task must stay.
//! 2. No container runs for an ended task once its node has a session.
//!
//! The rules use no code of the planner, and ignore the cause that it gives for a stop.

use super::{NODES, World};
use crate::topology::host_ip;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use swarm_state::{CopyState, Service, State, Task};
use swarm_types::{Availability, NodeState, TaskId, TaskState, placement::NEVER_WITH_LABEL};

/// Covers the five seconds in which a broken session still looks open, the drain of the task's
/// connections, and the stop itself.
const STOP_TIME_MAX: Duration = Duration::from_secs(15);

/// Follows the tasks through the committed states, for the first rule.
#[derive(Default)]
pub(super) struct AbsenceTrace {
    /// The tasks whose node was not ready at some time.
    were_away: BTreeSet<TaskId>,
    /// The tasks that had a reason to end at some time. The planner may act on an older state, so a
    /// reason never expires.
    may_end: BTreeSet<TaskId>,
}

impl AbsenceTrace {
    pub(super) fn check(&mut self, before: &State, now: &State) -> Result<(), String> {
        for task in before.tasks().filter(|task| holds_slot(task)) {
            if self.may_end.contains(&task.id) {
                continue;
            }
            if is_stop_requested(before, task)
                || is_stop_requested(now, task)
                || gets_successor(before, now, task)
            {
                self.may_end.insert(task.id);
                continue;
            }

            let node = task.node_id.and_then(|id| now.node(id));
            if node.is_some_and(|node| node.api.status.state != NodeState::Ready) {
                self.were_away.insert(task.id);
            }

            if self.were_away.contains(&task.id)
                && is_ended_by_leader(now, task.id)
                && find_slot_holders(now, task).is_empty()
            {
                return Err(format!(
                    "an absence has ended task {}, which nothing has replaced: {:?}",
                    task.id,
                    now.task(task.id)
                ));
            }
        }
        Ok(())
    }
}

/// Whether the task has a node, and its agent is told to keep it.
fn holds_slot(task: &Task) -> bool {
    task.desired_state <= TaskState::Running
        && (TaskState::Assigned..=TaskState::Running).contains(&task.status.state)
}

/// Whether a client has asked for something that may stop the task.
pub(super) fn is_stop_requested(state: &State, task: &Task) -> bool {
    let Some(service) = task.service_id.and_then(|id| state.service(id)) else { return true };
    let Some(node) = task.node_id.and_then(|id| state.node(id)) else { return true };
    let spec = &service.current.spec;

    // These tasks also end with their run, their primary, their trial or an anti-affinity.
    let depends_on_others = spec.mode.is_job()
        || task.primary().is_some()
        || task.is_canary()
        || spec.labels.contains_key(NEVER_WITH_LABEL);
    let is_updated = task.spec != service.current.template || service.rollout.is_some();
    let is_drained = node.api.spec.availability == Availability::Drain;
    let mounts = spec.task_template.container_spec.iter().flat_map(|container| &container.mounts);
    let may_follow_volume =
        mounts.clone().next().is_some() && state.volumes().active_moves().count() > 0;
    let mut volumes = mounts.filter_map(|mount| state.volumes().named(&mount.source));
    let is_forgotten = volumes.any(|volume| volume.state_on(node.id()) == Some(CopyState::Kept));

    depends_on_others
        || is_updated
        || is_drained
        || may_follow_volume
        || is_forgotten
        || task.has_open_relocation()
        || has_surplus_slots(state, service)
}

/// Counts the tasks that are being removed too, because one entry may scale and remove.
fn has_surplus_slots(state: &State, service: &Service) -> bool {
    let Some(mode) = &service.current.spec.mode.replicated else { return false };
    let replicas = state.tasks_of_service(service.id).filter(|task| !task.is_canary());
    let slots: BTreeSet<u64> = replicas.map(|task| task.slot).collect();

    slots.len() as u64 > mode.replicas.unwrap_or(1)
}

fn gets_successor(before: &State, now: &State, task: &Task) -> bool {
    let is_new = |id: TaskId| before.task(id).is_none_or(|earlier| !holds_slot(earlier));
    find_slot_holders(now, task).into_iter().any(is_new)
}

/// Returns the tasks that hold the same slot on another node.
fn find_slot_holders(state: &State, task: &Task) -> Vec<TaskId> {
    // No other node replaces the task of a global service.
    let (Some(service), 1..) = (task.service_id, task.slot) else { return Vec::new() };

    state
        .tasks_of_service(service)
        .filter(|other| other.slot == task.slot && other.node_id != task.node_id)
        .filter(|other| holds_slot(other))
        .map(|other| other.id)
        .collect()
}

fn is_ended_by_leader(state: &State, id: TaskId) -> bool {
    let Some(task) = state.task(id) else { return true };

    match task.status.state {
        TaskState::Orphaned => task.running_since.is_some(),
        TaskState::Running => task.desired_state > TaskState::Running,
        // The container has not started, or has ended by itself.
        _ => false,
    }
}

/// Checks the second rule.
pub(super) fn check_ended_tasks(world: &mut World) -> Result<(), String> {
    let mut stops_due = BTreeMap::new();

    for host_index in 0..NODES {
        let Some(state) = read_state_of_session(world, host_index) else { continue };
        let running = world.hosts[host_index].agent_setup.engine.running();

        for &task in running.iter().filter(|task| must_stop(&state, **task, &running)) {
            let due = world.stops_due.get(&task).copied().unwrap_or(world.now + STOP_TIME_MAX);
            if world.now > due {
                return Err(format!(
                    "node {host_index} has a session, and runs a container for the ended task \
                     {task}: {:?}",
                    state.task(task)
                ));
            }
            stops_due.insert(task, due);
        }
    }

    world.stops_due = stops_due;
    Ok(())
}

/// Returns the state of the manager with which the host has a working session.
fn read_state_of_session(world: &World, host_index: usize) -> Option<State> {
    let manager = (0..NODES).find(|manager| world.has_session_with(host_index, *manager))?;
    let is_paused = |index: usize| world.hosts[index].stalled_until > world.now;
    let is_cut = world.net.is_cut(&host_ip(manager), &host_ip(host_index));
    if is_paused(host_index) || is_paused(manager) || is_cut {
        return None;
    }

    let running =
        world.hosts[manager].manager_setup.running.lock().expect("the lock is not poisoned");
    running.as_ref().map(|running| running.store.state())
}

fn must_stop(state: &State, id: TaskId, running: &[TaskId]) -> bool {
    let Some(task) = state.task(id) else { return true };
    if task.status.state.is_terminal() {
        return true;
    }

    // A replaced task may serve until its successor runs, and a sidecar outlasts its primary.
    let may_stay = task.deferred_stop().is_some()
        || task.primary().is_some_and(|primary| running.contains(&primary));
    task.desired_state >= TaskState::Shutdown && !may_stay
}
