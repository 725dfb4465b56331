//! Decides when an old task stops and its successor starts.
//!
//! A successor that must wait has the desired state `ready`: its agent pulls the image and creates
//! the container. In a *handover*, the old task keeps running until then. The successor starts when
//! the old task has ended.

use super::{
    address_handover::start_with_slot_addresses,
    parallelism_budget::{down_until, try_reserve_downtime},
    phase::SlotPhase,
    predecessor::{running_predecessor, stopping_predecessor, waits_until},
    stop_cause::StopCause,
};
use crate::{
    allocator::slot_addresses,
    orchestrator::{affinity::awaits_displaced_task, service_pass::ServicePass},
    scheduler::filters::PlacementRequest,
    sidecars::sidecar_tasks,
    slots::SlotKey,
};
use std::sync::Arc;
use swarm_specs::predicates::{awaits_handover, is_live, is_unschedulable, task_to_replace};
use swarm_state::Task;
use swarm_types::TaskState;

/// Performs the slot's handover if that is possible, and starts the tasks whose wait is over.
pub(crate) fn advance_slot(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    // A sidecar starts with its primary.
    let may_start =
        pass.primary(key).is_none_or(|primary| primary.desired_state > TaskState::Ready);
    if let SlotPhase::Preparing { old, new } = SlotPhase::of(&pass.tasks(key))
        && may_start
    {
        try_stop_old_task(pass, key, old, new);
    }

    if let SlotPhase::Abandoned(old) = SlotPhase::of(&pass.tasks(key))
        && old.moving_until(pass.planning.now).is_none()
    {
        pass.edit(key, old.id, Task::reclaim_slot);
    }

    if may_start {
        start_ready_tasks(pass, key);
    }
}

fn try_stop_old_task(pass: &mut ServicePass<'_, '_>, key: SlotKey, old: &Task, new: &Task) {
    let is_delayed = new.delayed_until(pass.planning.now).is_some();
    if !is_live(new) || is_delayed || !is_ready_for_handover(pass, new, old) {
        return;
    }
    if pass.hold_stop(old, StopCause::Superseded) {
        return;
    }

    if try_reserve_downtime(pass, old, new) {
        pass.stop(key, old.id, StopCause::Superseded);
    } else if new.is_part_of_update() && !old.is_draining() && blocks_down_slot(pass, new) {
        // A slot that is down may need this task's node, while this task waits for that slot to
        // run. Removing the task ends that deadlock. The update creates another successor later.
        pass.remove(key, new, StopCause::Superseded);
    }
}

fn start_ready_tasks(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    for mut task in pass.tasks(key).iter().cloned() {
        if task.desired_state != TaskState::Ready || !is_live(&task) {
            continue;
        }

        if awaits_handover(&task) {
            if let Some(after) = task.delayed_until(pass.planning.now) {
                pass.recheck_at(after, key);
                continue;
            }

            let tasks = pass.tasks(key);
            let awaits_absent_task =
                tasks.iter().any(|old| old.is_absent() && task.handover_source() == Some(old.id));
            if awaits_absent_task || task_to_replace(&tasks, &task).is_some() {
                continue;
            }

            let predecessor = stopping_predecessor(pass, key);
            pass.edit(key, task.id, |task| task.wait_for(predecessor));
            Arc::make_mut(&mut task).wait_for(predecessor);
        }

        match waits_until(pass, key, &task) {
            Some(at) => pass.recheck_at(at, key),
            None if awaits_displaced_task(pass, &task) => {}
            None if awaits_former_writer(pass, &task) => {}
            None => start_with_slot_addresses(pass, key, &task),
        }
    }
}

fn awaits_former_writer(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    task.node_id.is_some_and(|node| pass.planning.find_former_writer(task, node).is_some())
}

/// Turns a start-first replacement into a handover if the new task fits only in the place of the
/// old one, or needs the report that follows its stop. The old one would otherwise wait for it
/// forever. A task of the service that is being stopped may still free another place.
pub(crate) fn stop_first_if_blocked(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    let tasks = pass.tasks(key);
    let is_blocked = |t: &&Arc<Task>| {
        is_live(t) && is_unschedulable(t) && !awaits_handover(t) && !pass.is_outdated(t)
    };
    let Some(new) = tasks.iter().find(is_blocked) else { return };
    let Some(old) = tasks.iter().find(|t| is_live(t) && t.is_being_replaced() && t.id != new.id)
    else {
        return;
    };

    let needs_stop = awaits_last_report(pass, new)
        || (fits_in_place_of(pass, new, old) && !fits_anywhere(pass, new));
    if !needs_stop {
        return;
    }
    let rivals = if pass.is_global { [key].into() } else { pass.all_slots() };
    if rivals.into_iter().any(|key| stopping_predecessor(pass, key).is_some()) {
        return;
    }

    // The desired state of a task cannot go back to `ready`, so another task takes its place.
    pass.remove(key, new, StopCause::NoContainer);
    pass.create(key, |task| {
        task.wait_for(Some(running_predecessor(old)));
        task.join_update();
        task.inherit_restart_delay(new);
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

    loads.nodes().any(|(node, _)| {
        binding.allows(node)
            && task.node_id.or(binding.home()).is_none_or(|own| own == node)
            && request.check(node, loads).is_ok()
    })
}

/// Whether `task` is ready, or is unschedulable and fits once `old` stops, alone or as part of a
/// swap.
fn is_ready_for_handover(pass: &mut ServicePass<'_, '_>, task: &Task, old: &Task) -> bool {
    if task.status.state >= TaskState::Ready {
        return true;
    }

    // The stop of `old` would not free the fixed address that `task` waits for.
    if slot_addresses::is_blocked(pass.planning, (pass.id, SlotKey::of(task)), task) {
        return false;
    }

    if awaits_last_report(pass, task) {
        return true;
    }

    let fits_after_swap = is_unschedulable(task)
        && pass.planning.swappable.contains(&task.id)
        && has_volumes_at(pass, task, old);
    fits_after_swap || fits_in_place_of(pass, task, old)
}

/// Whether `task` gets another node once the stop of its predecessor has left the volume empty.
fn awaits_last_report(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    is_unschedulable(task)
        && pass.planning.volumes.find_unsettled_copy(task).is_some()
        && fits_anywhere(pass, task)
}

/// Whether a slot that is deliberately down has an unschedulable task that fits on the node of
/// `holder` without `holder`.
fn blocks_down_slot(pass: &mut ServicePass<'_, '_>, holder: &Task) -> bool {
    let unplaced = pass.planning.unplaced(pass.id);
    unplaced
        .iter()
        .any(|(key, task)| down_until(pass, *key).is_some() && fits_in_place_of(pass, task, holder))
}

/// Whether `task` is unschedulable, and fits on the node of `old` without `old`.
pub(super) fn fits_in_place_of(pass: &mut ServicePass<'_, '_>, task: &Task, old: &Task) -> bool {
    if !is_unschedulable(task) {
        return false;
    }
    let Some(template) = pass.planning.template(task.spec) else { return false };
    let Some(node) = old.node_id else { return false };
    // A global task has its node from the start.
    if task.node_id.is_some_and(|own| own != node) {
        return false;
    }

    let request = PlacementRequest::of(pass.planning.state, pass.id, template);
    let templates = pass.planning.templates;
    let sidecars = sidecar_tasks(pass.planning, old);
    if !has_volumes_at(pass, task, old) {
        return false;
    }

    let leaving = sidecars.iter().map(|task| &**task).chain([old]);
    pass.planning.loads.without(leaving, templates, |loads| request.check(node, loads).is_ok())
}

/// Whether the volumes of `task` allow the node of `old`.
fn has_volumes_at(pass: &ServicePass<'_, '_>, task: &Task, old: &Task) -> bool {
    old.node_id.is_some_and(|node| {
        pass.planning.volumes.binding(task, pass.planning.templates).allows(node)
    })
}
