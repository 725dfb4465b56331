//! Decides when an old task stops and its successor starts.
//!
//! A successor that must wait has the desired state `ready`: its agent pulls the image and creates the container. In a *handover*, the
//! old task keeps running until then. The successor starts when the old task has ended.
//!
//! Invariant: updates and drains together keep no more slots deliberately down than the update's parallelism.

use super::{
    affinity::awaits_displaced_task,
    restart::{stopping_predecessor, waits_until},
    service_pass::ServicePass,
    update_settings::UpdateSettings,
};
use crate::{
    defaults::PROGRESS_DEADLINE,
    predicates::{awaits_handover, ended_by_itself, is_desired, is_draining, is_live, is_unschedulable, task_to_replace},
    scheduler::filters::PlacementRequest,
    sidecars::sidecar_tasks,
    slots::SlotKey,
};
use std::sync::Arc;
use swarm_state::{Predecessor, Task};
use swarm_types::{TaskState, Timestamp};

/// Starts the slot's tasks whose desired state is `ready` and whose wait is over. Performs the handovers that are possible.
pub(crate) fn start_ready_tasks(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    let target_state = pass.target_state();
    for mut task in pass.tasks(key).iter().cloned() {
        if task.desired_state != TaskState::Ready || task.status.state.is_terminal() {
            continue;
        }
        if awaits_handover(&task) {
            if let Some(after) = task.start_after.filter(|after| pass.planning.now < *after) {
                pass.recheck_at(after, key);
                continue;
            }
            let tasks = pass.tasks(key);
            if let Some(old) = task_to_replace(&tasks, &task) {
                if !is_ready_for_handover(pass, &task, old) {
                    continue;
                }
                if !try_reserve_downtime(pass, old) {
                    // A slot that is down may need this task's node, while this task waits for that slot to run. Removing the task
                    // ends that deadlock. The update creates another successor later.
                    if task.by_update && !is_draining(old) && blocks_down_slot(pass, &task) {
                        pass.remove(key, &task);
                        cancel_abandoned_handover(pass, key);
                    }
                    continue;
                }
                pass.stop(key, old.id, true);
            }
            let predecessor = stopping_predecessor(pass, key);
            pass.edit(key, task.id, |task| task.predecessor = predecessor.map(Box::new));
            Arc::make_mut(&mut task).predecessor = predecessor.map(Box::new);
        }
        match waits_until(pass, key, &task) {
            Some(at) => pass.recheck_at(at, key),
            None if awaits_displaced_task(pass, &task) => {}
            None => pass.edit(key, task.id, |task| {
                task.desired_state = target_state;
                task.start_after = None;
                task.predecessor = None;
            }),
        }
    }
}

/// Turns a start-first replacement into a handover if the new task fits only in the place of the old one, which would otherwise wait for it
/// forever. A task of the service that is being stopped may still free another place.
pub(crate) fn stop_first_if_blocked(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    let tasks = pass.tasks(key);
    let is_blocked = |t: &&Arc<Task>| is_live(t) && is_unschedulable(t) && !awaits_handover(t) && !pass.is_outdated(t);
    let Some(new) = tasks.iter().find(is_blocked) else { return };
    let Some(old) = tasks.iter().find(|t| is_live(t) && t.replaced && t.id != new.id) else { return };
    if !fits_in_place_of(pass, new, old) || fits_anywhere(pass, new) {
        return;
    }
    let rivals = if pass.is_global { [key].into() } else { pass.all_slots() };
    if rivals.into_iter().any(|key| stopping_predecessor(pass, key).is_some()) {
        return;
    }
    // The desired state of a task cannot go back to `ready`, so another task takes its place.
    pass.remove(key, new);
    pass.create(key, |task| {
        task.predecessor = Some(Box::new(Predecessor { task: old.id, until: Timestamp::default() }));
        task.by_update = true;
        task.start_after = new.start_after;
        task.restarts = new.restarts.clone();
        task.failures = new.failures.clone();
    });
}

/// The status of an unschedulable task is that of the previous pass.
pub(super) fn fits_anywhere(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    let Some(template) = pass.planning.template(task.spec) else { return false };
    let request = PlacementRequest::of(pass.planning.state, pass.id, template);
    let loads = &*pass.planning.loads;
    let binding = pass.planning.volumes.binding(task, pass.planning.templates);
    loads.nodes().any(|(node, _)| binding.allows(node) && task.node_id.is_none_or(|own| own == node) && request.check(node, loads).is_ok())
}

/// Whether `task` is ready, or is unschedulable and fits once `old` stops, alone or as part of a swap.
fn is_ready_for_handover(pass: &mut ServicePass<'_, '_>, task: &Task, old: &Task) -> bool {
    if task.status.state >= TaskState::Ready
        || is_unschedulable(task) && pass.planning.swappable.contains(&task.id) && has_volumes_at(pass, task, old)
    {
        return true;
    }
    fits_in_place_of(pass, task, old)
}

/// Whether a slot that is deliberately down has an unschedulable task that fits on the node of `holder` without `holder`.
fn blocks_down_slot(pass: &mut ServicePass<'_, '_>, holder: &Task) -> bool {
    let unplaced = pass.planning.unplaced(pass.id);
    unplaced.iter().any(|(key, task)| down_until(pass, *key).is_some() && fits_in_place_of(pass, task, holder))
}

/// Whether `task` is unschedulable, and fits on the node of `old` without `old`.
pub(super) fn fits_in_place_of(pass: &mut ServicePass<'_, '_>, task: &Task, old: &Task) -> bool {
    let (Some(template), Some(node)) = (pass.planning.template(task.spec).filter(|_| is_unschedulable(task)), old.node_id) else {
        return false;
    };
    let request = PlacementRequest::of(pass.planning.state, pass.id, template);
    let templates = pass.planning.templates;
    let sidecars = sidecar_tasks(pass.planning, old);
    has_volumes_at(pass, task, old)
        && pass
            .planning
            .loads
            .without(sidecars.iter().map(|task| &**task).chain([old]), templates, |loads| request.check(node, loads).is_ok())
}

/// Whether the volumes of `task` allow the node of `old`.
fn has_volumes_at(pass: &ServicePass<'_, '_>, task: &Task, old: &Task) -> bool {
    old.node_id.is_some_and(|node| pass.planning.volumes.binding(task, pass.planning.templates).allows(node))
}

/// Whether `old` may stop before its successor runs. If `old` is running, this uses up one of the slots that the parallelism allows to be
/// down. Updates and drains share that budget.
fn try_reserve_downtime(pass: &mut ServicePass<'_, '_>, old: &Task) -> bool {
    if old.status.state != TaskState::Running {
        return true;
    }
    let parallelism = UpdateSettings::of(&pass.service()).parallelism;
    let down = match pass.down {
        Some(down) => down,
        None => pass.all_slots().into_iter().filter_map(|key| down_until(pass, key)).count(),
    };
    let is_allowed = down < parallelism;
    pass.down = Some(down + usize::from(is_allowed));
    is_allowed
}

/// Returns the time until which the slot counts as deliberately down, and schedules a pass for that time. A slot is deliberately down while
/// the planner has stopped its old task and the new one does not run yet.
pub(crate) fn down_until(pass: &mut ServicePass<'_, '_>, key: SlotKey) -> Option<Timestamp> {
    let tasks = pass.tasks(key);
    if tasks.iter().any(|t| is_desired(t) && t.status.state == TaskState::Running) {
        return None;
    }
    let new = tasks.iter().rfind(|t| is_live(t))?;
    // Both tasks are checked: the reaper may have deleted the old one, and the flags of the new one do not cover every cause.
    let ran_last = tasks.iter().rfind(|t| t.running_since.is_some() && t.id != new.id);
    let was_stopped = ran_last.is_some_and(|old| match old.status.state {
        TaskState::Shutdown => !has_failed_since(&tasks, old),
        state => !state.is_terminal(),
    });
    let is_deliberate = new.by_update || (new.drain_deadline.is_some() || was_stopped) && !is_unschedulable(new);
    let until = new.created_at.after(PROGRESS_DEADLINE);
    let is_down = is_deliberate && pass.planning.now < until;
    is_down.then(|| {
        pass.planning.dirty_set.mark_at(until, pass.id, None);
        until
    })
}

/// Whether a successor of `old` failed after `old` had ended. The slot is then down because of the failure, and an update that tolerates
/// failures does not wait for it. Compares log indexes, because clocks may differ.
fn has_failed_since(tasks: &[Arc<Task>], old: &Task) -> bool {
    tasks.iter().any(|t| t.created_at > old.created_at && ended_by_itself(t) && t.version > old.version)
}

/// Clears `replaced` on a task whose successor is gone.
pub(crate) fn cancel_abandoned_handover(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    let tasks = pass.tasks(key);
    let mut desired = tasks.iter().filter(|t| is_desired(t));
    let is_moving = |t: &Task| t.drain_deadline.is_some_and(|until| pass.planning.now < until);
    if let (Some(only), None) = (desired.next().filter(|t| t.replaced && !is_moving(t)), desired.next()) {
        pass.edit(key, only.id, |task| task.replaced = false);
    }
}
