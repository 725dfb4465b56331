//! Moves running replicas to other nodes: those that a rebalance has marked, and those whose node breaks a rule about another service
//! or cannot hold a new sidecar.
//!
//! A relocation marks its two tasks as a drain does, so updates and drains count it against the parallelism. Unlike a drain, it keeps the
//! old task if the new one fails or has no node.

use super::{
    affinity::{conflicting_services, misplaced_slots},
    drain::{drain_settings, move_deadline},
    restart::{inherited_history, should_restart, stopping_predecessor},
    service_pass::ServicePass,
    update_settings::UpdateSettings,
};
use crate::{
    defaults::{FAILURE_WINDOW, PROGRESS_DEADLINE, UPDATE_MONITOR, duration},
    plan::Progress,
    predicates::{has_open_relocation, is_desired, is_live, is_on_node, is_unplaced, is_unschedulable, may_run_tasks, relocation_state},
    scheduler::filters::{FilterFailures, PlacementRequest},
    sidecars::outgrown_slots,
    slots::SlotKey,
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_state::{Predecessor, RebalanceMove, Relocation, Task};
use swarm_types::{
    NodeId, NodeState, TaskState, Timestamp,
    placement::TaskMoveState::{self, Cancelled, Failed, Moved, Moving, Waiting},
};

const SERVICE_CHANGED: &str = "the service has changed";
const TASK_REPLACED: &str = "the task has ended or is being replaced";

enum RelocationStep {
    /// Holds the time of the next check, unless only a change of the state ends the wait.
    Wait(Option<Timestamp>),
    /// The old task stops.
    Complete,
    /// The old task leaves for another reason, and the successor takes the slot as it is.
    HandOver,
    /// The old task stays.
    End(TaskMoveState, String),
}

pub(super) fn open_slots(pass: &ServicePass<'_, '_>) -> Vec<SlotKey> {
    pass.view.into_iter().flat_map(|view| view.relocations()).copied().collect()
}

/// Completes or ends the slot's relocation. It precedes the restart policy, which would replace a failed successor.
pub(super) fn advance_slot(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    let tasks = pass.tasks(key);
    let Some(old) = tasks.iter().find(|task| has_open_relocation(task)) else { return };
    if relocation_state(old) == Some(Waiting) {
        if rebalance_move(old).is_some_and(|planned| pass.service().spec_version.index > planned.planned_at) {
            end(pass, key, old, Cancelled, SERVICE_CHANGED.to_owned());
        } else if movable_task(pass, key).is_none_or(|task| task.id != old.id) {
            end(pass, key, old, Cancelled, TASK_REPLACED.to_owned());
        }
        return;
    }
    let successor = tasks.iter().rfind(|task| task.id != old.id && is_desired(task));
    let step = successor.map_or_else(|| RelocationStep::End(Cancelled, TASK_REPLACED.to_owned()), |new| next_step(pass, old, new));
    match step {
        RelocationStep::Wait(until) => until.into_iter().for_each(|until| pass.recheck_at(until, key)),
        RelocationStep::Complete | RelocationStep::HandOver => {
            if matches!(step, RelocationStep::Complete) {
                pass.stop(key, old.id, true);
            }
            let record = Relocation { state: Moved, rebalance: rebalance_move(old), error: String::new() };
            pass.edit(key, old.id, |task| task.relocation = None);
            if let Some(new) = successor {
                pass.edit(key, new.id, |task| task.relocation = Some(Box::new(record)));
            }
        }
        RelocationStep::End(state, error) => {
            match successor {
                Some(new) if is_unplaced(new) => pass.remove(key, new),
                Some(new) if is_desired(old) => pass.stop(key, new.id, true),
                _ => {}
            }
            if is_desired(old) {
                pass.edit(key, old.id, |task| (task.replaced, task.drain_deadline) = (false, None));
            }
            end(pass, key, old, state, error);
        }
    }
}

fn next_step(pass: &ServicePass<'_, '_>, old: &Task, new: &Task) -> RelocationStep {
    use RelocationStep::{Complete, End, HandOver, Wait};
    let planning = &pass.planning;
    let detail = if new.status.err.is_empty() { &new.status.message } else { &new.status.err };
    if !is_live(new) {
        return End(Failed, format!("the new task has ended: {detail}"));
    }
    if new.node_id.is_some() && !has_usable_node(pass, new) {
        return End(Failed, "the new node is down or drained".to_owned());
    }
    if new.node_id.is_some() && is_unschedulable(new) {
        return End(Failed, detail.clone());
    }
    if !is_live(old) || !has_usable_node(pass, old) {
        return HandOver;
    }
    if pass.is_outdated(old) || pass.is_outdated(new) {
        return End(Cancelled, SERVICE_CHANGED.to_owned());
    }
    if new.node_id.is_none() {
        let is_needed = old.node_id.is_some_and(|node| !conflicting_services(pass, node).is_empty())
            || outgrown_slots(planning, &pass.service()).contains_key(&SlotKey::of(old));
        return if is_needed { Wait(None) } else { End(Cancelled, "the task may stay on its node".to_owned()) };
    }
    let service = pass.service();
    let (since, period, step) = if let Some(running_since) = new.running_since {
        let monitor = duration(service.current.spec.update_config.as_ref().and_then(|config| config.monitor));
        (running_since, monitor.filter(|monitor| !monitor.is_zero()).unwrap_or(UPDATE_MONITOR), Complete)
    } else {
        let timeout = UpdateSettings::of(&service).progress_timeout;
        // Outside a rebalance, the task may have waited long for its node.
        let since = if rebalance_move(old).is_some() { new.created_at } else { new.updated_at };
        (since, timeout, End(Failed, format!("the new task did not run within {} s: {detail}", timeout.as_secs())))
    };
    // An agent cannot report while there is no leader.
    let until = since.max(planning.leader_since).after(period);
    if planning.now < until { Wait(Some(until)) } else { step }
}

/// Starts as many relocations as the parallelism and the delay allow. A running update goes first.
pub(super) fn start_relocations(pass: &mut ServicePass<'_, '_>) -> Progress {
    if pass.is_global || pass.service().rollout.is_some() {
        return Progress::Complete;
    }
    let mut misplaced = outgrown_slots(pass.planning, &pass.service());
    misplaced.extend(misplaced_slots(pass));
    let slots: BTreeSet<SlotKey> = open_slots(pass).into_iter().chain(misplaced.keys().copied()).collect();
    if slots.is_empty() {
        return Progress::Complete;
    }
    let settings = UpdateSettings::of(&pass.service());
    let mut busy = pass.all_slots().into_iter().filter(|key| is_busy(pass, *key, settings)).count();
    for key in slots {
        if busy >= settings.parallelism {
            break;
        }
        if pass.is_full() {
            return Progress::SlotsOnly;
        }
        let Some(task) = movable_task(pass, key).filter(|_| !pass.planning.moving_slots.contains(&(pass.id, key))) else { continue };
        let planned = rebalance_move(&task).filter(|_| relocation_state(&task) == Some(Waiting));
        let may_start = match planned {
            Some(planned) => confirm_target(pass, key, &task, planned),
            None => misplaced.get(&key).is_some_and(|due| is_due(pass, key, &task, *due)),
        };
        if may_start {
            start(pass, key, &task, planned);
            busy += 1;
        }
    }
    Progress::Complete
}

/// Whether the slot counts against the parallelism. Schedules a pass for the time when that ends.
fn is_busy(pass: &mut ServicePass<'_, '_>, key: SlotKey, settings: UpdateSettings) -> bool {
    let now = pass.planning.now;
    let tasks = pass.tasks(key);
    let moved = || tasks.iter().filter(|task| relocation_state(task) == Some(Moved));
    let delay_end = moved().filter_map(|task| Some(task.running_since?.after(settings.delay))).filter(|until| now < *until).max();
    let until = move_deadline(&tasks, now).max(delay_end);
    if let Some(until) = until {
        pass.planning.dirty_set.mark_at(until, pass.id, None);
    }
    until.is_some()
        || tasks.iter().any(|task| relocation_state(task) == Some(Moving))
        || moved().any(|task| is_live(task) && is_on_node(task) && task.status.state < TaskState::Running)
}

/// Returns the slot's only desired task, if it runs and neither an update nor a drain replaces it.
fn movable_task(pass: &ServicePass<'_, '_>, key: SlotKey) -> Option<Arc<Task>> {
    let tasks = pass.tasks(key);
    let mut desired = tasks.iter().filter(|task| is_desired(task));
    let task = desired.next().filter(|task| task.status.state == TaskState::Running && !task.replaced && desired.next().is_none())?;
    (has_usable_node(pass, task) && !pass.is_outdated(task) && should_restart(pass, task)).then(|| Arc::clone(task))
}

fn is_due(pass: &mut ServicePass<'_, '_>, key: SlotKey, task: &Task, due: Timestamp) -> bool {
    let due = if relocation_state(task) == Some(Failed) { due.max(task.updated_at.after(FAILURE_WINDOW)) } else { due };
    if pass.planning.now < due {
        pass.recheck_at(due, key);
    }
    pass.planning.now >= due
}

/// Whether the planned node takes the task now. Ends the move if waiting cannot help.
fn confirm_target(pass: &mut ServicePass<'_, '_>, key: SlotKey, task: &Task, RebalanceMove { from, to, .. }: RebalanceMove) -> bool {
    let loads = &*pass.planning.loads;
    let template = pass.template_for(task);
    if template.spread.is_empty() && loads.of_service_on(pass.id, to).staying >= loads.of_service_on(pass.id, from).staying {
        end(pass, key, task, Cancelled, "the move no longer improves the spread".to_owned());
        return false;
    }
    let Err(filter) = PlacementRequest::of(pass.planning.state, pass.id, template).check(to, loads) else { return true };
    let until = task.updated_at.max(pass.planning.leader_since).after(PROGRESS_DEADLINE);
    if pass.planning.now < until && may_fit_later(pass, to) {
        pass.recheck_at(until, key);
    } else {
        let mut failures = FilterFailures::default();
        failures.record(filter);
        let reason = failures.explain_for(pass.id, loads);
        end(pass, key, task, Failed, reason);
    }
    false
}

/// Whether the node reconnects, as after an election, or a task is about to leave it.
fn may_fit_later(pass: &ServicePass<'_, '_>, id: NodeId) -> bool {
    let state = pass.planning.state;
    let is_leaving = |task: &Arc<Task>| is_on_node(task) && (!is_desired(task) || has_open_relocation(task));
    let node = state.node(id).filter(|node| may_run_tasks(Some(node)));
    node.is_some_and(|node| node.api.status.state != NodeState::Ready || state.tasks_of_node(id).any(is_leaving))
}

fn start(pass: &mut ServicePass<'_, '_>, key: SlotKey, old: &Task, rebalance: Option<RebalanceMove>) {
    let settings = drain_settings(pass.planning.state, &pass.service());
    let until = pass.planning.now.after(settings.progress_timeout.saturating_add(settings.monitor));
    pass.edit(key, old.id, |task| {
        task.replaced = true;
        task.drain_deadline = Some(until);
        task.relocation = Some(Box::new(Relocation { state: Moving, rebalance, error: String::new() }));
    });
    let handover = Predecessor { task: old.id, until: Timestamp::default() };
    let predecessor = if rebalance.is_some() || settings.start_first { stopping_predecessor(pass, key) } else { Some(handover) };
    let (restarts, failures) = inherited_history(pass, old);
    pass.create(key, |new| {
        new.node_id = rebalance.map(|planned| planned.to);
        new.predecessor = predecessor.map(Box::new);
        new.drain_deadline = Some(until);
        new.restarts = restarts.into();
        new.failures = failures.into();
    });
}

fn end(pass: &mut ServicePass<'_, '_>, key: SlotKey, task: &Task, state: TaskMoveState, error: String) {
    let record = Relocation { state, rebalance: rebalance_move(task), error };
    pass.edit(key, task.id, |task| task.relocation = Some(Box::new(record)));
}

fn rebalance_move(task: &Task) -> Option<RebalanceMove> {
    task.relocation.as_ref()?.rebalance
}

fn has_usable_node(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    may_run_tasks(pass.planning.node(task.node_id).map(|node| &**node))
}
