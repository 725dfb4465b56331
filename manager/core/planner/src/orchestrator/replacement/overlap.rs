//! Decides which task stays while a slot has two. `relocation.rs` does so for a replacement that
//! may keep the old task.

use super::{
    phase::SlotPhase,
    predecessor::{running_predecessor, stopping_predecessor},
    relocation,
    restart::{restart, should_restart},
    settings::{UpdateSettings, ready_timeout},
    step,
    stop_cause::StopCause,
};
use crate::{orchestrator::service_pass::ServicePass, plan::Progress, slots::SlotKey};
use std::{collections::BTreeSet, sync::Arc};
use swarm_specs::predicates::{
    is_desired, is_drained, is_live, is_unschedulable, may_run_tasks, task_to_replace,
};
use swarm_state::Task;
use swarm_types::TaskState;

/// Advances a move to another node. It precedes the restart policy, which would replace a failed
/// successor.
pub(crate) fn advance_move(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    relocation::advance_slot(pass, key);

    let tasks = pass.tasks(key);
    let Some((old, new)) = SlotPhase::of(&tasks).pair() else { return };
    if !is_live(old) || old.has_open_relocation() {
        return;
    }

    let new = new.map(|new| &**new);
    if may_outstay_drain(pass, old) {
        advance_eviction(pass, key, old, new.filter(|new| is_live(new)));
    } else if old.is_draining()
        && may_run_tasks(pass.planning.node(old.node_id).map(|node| &**node))
    {
        cancel_eviction(pass, key, old, new);
    }
}

/// Whether the task is on a drained node, and serves there until its successor can. The tasks of
/// other modes stop at once.
pub(crate) fn may_outstay_drain(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    !pass.is_global
        && !pass.is_job
        && task.status.state == TaskState::Running
        && pass.planning.node(task.node_id).is_some_and(|node| is_drained(node))
        && !pass.planning.reboots.keeps(task)
        && should_restart(pass, task)
}

fn advance_eviction(pass: &mut ServicePass<'_, '_>, key: SlotKey, old: &Task, new: Option<&Task>) {
    if !old.is_draining() {
        // An update has created the successor already.
        let until = pass.planning.now.after(ready_timeout(&pass.service()));
        if new.is_some() {
            pass.edit(key, old.id, |task| {
                task.give_up_slot();
                task.join_move(until);
            });
        }
        return;
    }

    let until = old
        .moving_until(pass.planning.now)
        .unwrap_or_default()
        .max(pass.planning.leader_since.after(ready_timeout(&pass.service())));
    match new {
        Some(new) if new.can_take_over_from(old) || is_unschedulable(new) => {
            pass.stop(key, old.id, StopCause::Drain)
        }
        _ if pass.planning.now < until => pass.recheck_at(until, key),
        Some(_) => pass.stop(key, old.id, StopCause::Drain),
        None => restart(pass, key, old),
    }
}

/// Keeps a task whose node is no longer drained, unless its successor already runs.
fn cancel_eviction(pass: &mut ServicePass<'_, '_>, key: SlotKey, old: &Task, new: Option<&Task>) {
    if pass.is_outdated(old) {
        pass.edit(key, old.id, Task::leave_move);
    } else if new.is_some_and(|new| new.is_running()) {
        pass.stop(key, old.id, StopCause::Superseded);
    } else {
        if let Some(new) = new {
            pass.stop(key, new.id, StopCause::Superseded);
        }
        step::keep(pass, key, old);
    }
}

/// Stops all tasks of the slot except the most advanced up-to-date one. With start-first, waits
/// until that task runs.
pub(crate) fn stop_superseded_tasks(
    pass: &mut ServicePass<'_, '_>,
    key: SlotKey,
    start_first: bool,
) {
    let tasks = pass.tasks(key);
    let clean = tasks.iter().filter(|t| is_live(t) && !pass.is_outdated(t));
    let Some(kept) =
        clean.max_by_key(|t| (t.status.current_state(), t.desired_state, t.created_at)).cloned()
    else {
        return;
    };

    let is_starting = start_first
        || task_to_replace(&tasks, &kept).is_some()
        || kept.desired_state == TaskState::Running;
    // An old task that restarts in place keeps its files until the new one is ready.
    let runs =
        |t: &Arc<Task>| t.id != kept.id && is_desired(t) && t.status.state == TaskState::Running;
    let has_started = kept.is_running() || kept.is_failing_check();
    let can_take_over = has_started && tasks.iter().all(|t| !runs(t) || kept.can_take_over_from(t));
    if is_starting && !can_take_over && (start_first || tasks.iter().any(runs)) {
        return;
    }

    // A cancelled drain can leave a waiting successor beside a running task. A handover makes that
    // slot respect the parallelism.
    if !can_take_over && let Some(old) = tasks.iter().find(|t| runs(t)) {
        return pass.edit(key, kept.id, |task| task.wait_for(Some(running_predecessor(old))));
    }

    for task in tasks.iter().filter(|t| is_desired(t) && t.id != kept.id) {
        pass.stop(key, task.id, StopCause::Superseded);
    }

    // Only a task that has yet to start has a predecessor.
    let is_waiting = kept.desired_state == TaskState::Ready;
    if !is_waiting && kept.awaits_predecessor() {
        pass.edit(key, kept.id, |task| task.wait_for(None));
    } else if is_waiting
        && !kept.awaits_predecessor()
        && let Some(stopping) = stopping_predecessor(pass, key)
    {
        pass.edit(key, kept.id, |task| task.wait_for(Some(stopping)));
    }

    if kept.is_being_replaced() {
        pass.edit(key, kept.id, Task::reclaim_slot);
    }
}

/// Leaves one running task in each slot during a pause or a canary: the newest, or an up-to-date
/// one if there is one. That task must first run for the monitor period, so that a task in a crash
/// loop does not replace one that works.
pub(crate) fn stop_duplicate_tasks(
    pass: &mut ServicePass<'_, '_>,
    reconciled: &BTreeSet<SlotKey>,
    settings: UpdateSettings,
) -> Progress {
    for &key in reconciled {
        let tasks = pass.tasks(key);
        let running = || {
            tasks.iter().filter(|t| {
                is_desired(t) && !t.is_draining() && t.status.state == TaskState::Running
            })
        };
        if running().count() <= 1 {
            continue;
        }
        let Some(kept) = running().max_by_key(|t| (!pass.is_outdated(t), t.created_at)) else {
            continue;
        };
        let Some(since) = kept.available_since() else { continue };

        // An agent cannot report a failure while there is no leader.
        let monitor_end = since.max(pass.planning.leader_since).after(settings.monitor);
        if pass.planning.now < monitor_end {
            pass.recheck_at(monitor_end, key);
            continue;
        }
        if pass.is_full() {
            return Progress::Partial;
        }

        running()
            .filter(|t| t.id != kept.id)
            .for_each(|task| pass.stop(key, task.id, StopCause::Superseded));
        if pass.hold_reason(key).is_none() {
            pass.edit(key, kept.id, Task::reclaim_slot);
        }
    }

    Progress::Complete
}
