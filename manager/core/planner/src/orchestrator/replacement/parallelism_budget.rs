//! Counts the slots of a service against its parallelism, for all causes together.
//!
//! A slot is *busy* from the beginning of its replacement until the new task runs, and then for the
//! update delay. It is *down* while the planner has stopped its old task and the new one does not
//! run yet.
//!
//! Invariant: no more slots are deliberately down than the update's parallelism, whatever the
//! causes. Only the drain of a service that no client can reach has no limit without a policy.

use super::{
    request::{Replacement, Urgency},
    settings::{UpdateSettings, ready_timeout},
};
use crate::{
    orchestrator::{eligibility::is_excluded, service_pass::ServicePass},
    slots::SlotKey,
};
use std::sync::Arc;
use swarm_specs::predicates::{
    awaits_first_run, awaits_verdict, ended_by_itself, is_before_first_run, is_created_by_update,
    is_desired, is_live, is_on_node, is_unschedulable,
};
use swarm_state::{Service, Task};
use swarm_types::{
    TaskState, Timestamp,
    placement::TaskMoveState::{Moved, Moving},
};

/// The busy slots, by the highest urgency that each holds back. They are counted when the first
/// replacement has a limit.
#[derive(Default)]
pub(crate) struct Budget(Option<[usize; 3]>);

impl Budget {
    pub(crate) fn admits(
        &mut self,
        pass: &mut ServicePass<'_, '_>,
        replacement: &Replacement,
    ) -> bool {
        if replacement.parallelism == usize::MAX {
            return true;
        }

        let counts = self.0.get_or_insert_with(|| count_busy(pass));
        let busy: usize = counts[replacement.urgency as usize..].iter().sum();
        busy < replacement.parallelism
    }

    pub(crate) fn add_begun(&mut self) {
        if let Some(counts) = &mut self.0 {
            counts[Urgency::Eviction as usize] += 1;
        }
    }
}

fn count_busy(pass: &mut ServicePass<'_, '_>) -> [usize; 3] {
    let service = pass.service();
    let settings = UpdateSettings::of(&service);

    let mut counts = [0; 3];
    for key in pass.all_slots() {
        if let Some(urgency) = held_urgency(pass, key, &service, settings) {
            counts[urgency as usize] += 1;
        }
    }
    counts
}

/// Returns the highest urgency that the slot holds back, and schedules a pass for each time at
/// which that may change.
fn held_urgency(
    pass: &mut ServicePass<'_, '_>,
    key: SlotKey,
    service: &Service,
    settings: UpdateSettings,
) -> Option<Urgency> {
    // The member may wait for the replacement of another one.
    if pass.hold_reason(key).is_some() {
        return None;
    }
    if pass.is_held_by_volume_move(key) {
        return Some(Urgency::Eviction);
    }

    let tasks = pass.tasks(key);
    let is_updating = service.rollout.is_some() && pass.is_taken(key) && !is_excluded(pass, key);
    // A move without a node must not block the other slots.
    let has_node = !tasks.iter().any(|task| is_live(task) && is_unschedulable(task));

    let mut held = None;
    for task in tasks.iter() {
        // A move is over once its task has run, so a later crash holds back no cure.
        let is_starting = is_live(task) && is_before_first_run(task);
        let is_of_update =
            is_updating && task.is_part_of_update() && service.is_target_template(task.spec);
        let is_moved = task.relocation_state() == Some(Moved);
        let done_at = match task.first_available_at() {
            Some(since) => Some(since),
            None if task.status.state.is_terminal() => Some(task.updated_at),
            None => task.first_crash_at(),
        };
        let delay_end = done_at.map(|at| at.after(settings.delay));

        // The replacement is under way.
        let mut move_end = task.moving_until(pass.planning.now);
        if task.is_failing_check() && !task.is_draining() {
            move_end = move_end.min(task.unhealthy_deadline(pass.planning.leader_since));
        }
        if has_node && (is_starting || task.is_draining()) && wait_until(pass, move_end) {
            held = Some(Urgency::Eviction);
        }
        if is_of_update && awaits_verdict(task) {
            // The check may pass only once the unhealthy siblings have the new spec too.
            let urgency = if task.is_failing_check() { Urgency::Update } else { Urgency::Eviction };
            let deadline = settings.progress_deadline(task, pass.planning);
            if wait_until(pass, Some(deadline)) {
                held = held.max(Some(urgency));
            }
        }

        // The replacement is done, and the update delay follows.
        if is_updating && is_created_by_update(task, service) && wait_until(pass, delay_end) {
            held = held.max(Some(Urgency::Update));
        }
        if is_moved && task.first_available_at().is_some() && wait_until(pass, delay_end) {
            held = held.max(Some(Urgency::Optional));
        }

        if task.relocation_state() == Some(Moving)
            || is_moved && awaits_first_run(task) && is_on_node(task) && !task.is_failing_check()
        {
            held = held.max(Some(Urgency::Optional));
        }
    }

    held
}

/// Whether `until` lies in the future. Schedules a pass for that time if so.
fn wait_until(pass: &mut ServicePass<'_, '_>, until: Option<Timestamp>) -> bool {
    match until {
        Some(until) if pass.planning.now < until => {
            pass.planning.dirty_set.mark_at(until, pass.id, None);
            true
        }
        _ => false,
    }
}

/// Whether `old` may stop before its successor runs. If `old` is running, this uses up one of the
/// slots that the parallelism allows to be down.
pub(super) fn try_reserve_downtime(pass: &mut ServicePass<'_, '_>, old: &Task, new: &Task) -> bool {
    if !old.is_running() {
        return true;
    }

    let parallelism = count_allowed_down(pass, old, new);
    let down = match pass.down {
        Some(down) => down,
        None => pass.all_slots().into_iter().filter_map(|key| down_until(pass, key)).count(),
    };

    let is_allowed = down < parallelism;
    pass.down = Some(down + usize::from(is_allowed));
    is_allowed
}

/// Returns how many slots may be down during the handover from `old` to `new`.
fn count_allowed_down(pass: &ServicePass<'_, '_>, old: &Task, new: &Task) -> usize {
    let service = pass.service();

    let is_eviction = old.is_draining() && !old.has_open_relocation() && !new.is_part_of_update();
    if is_eviction {
        let of_move = UpdateSettings::for_move(pass.planning.state, &service);
        if !of_move.start_first {
            return of_move.parallelism;
        }
    }

    UpdateSettings::of(&service).parallelism
}

/// Returns the time until which the slot counts as deliberately down, and schedules a pass for that
/// time. A slot is deliberately down while the planner has stopped its old task and the new one
/// does not run yet.
pub(crate) fn down_until(pass: &mut ServicePass<'_, '_>, key: SlotKey) -> Option<Timestamp> {
    let tasks = pass.tasks(key);
    if tasks.iter().any(|t| is_desired(t) && t.is_running()) {
        return None;
    }
    let new = tasks.iter().rfind(|t| is_live(t))?;

    // Both tasks are checked: the reaper may have deleted the old one, and the flags of the new one
    // do not cover every cause.
    let ran_last = tasks.iter().rfind(|t| t.running_since.is_some() && t.id != new.id);
    let was_stopped = ran_last.is_some_and(|old| match old.status.state {
        TaskState::Shutdown => !has_failed_since(&tasks, old),
        state => !state.is_terminal(),
    });
    let is_deliberate = if new.has_crashed() {
        // The slot is down because of the crash. Only a move goes on until the slot has run.
        new.is_part_of_move() && new.first_available_at().is_none()
    } else if new.is_unready() && !new.awaits_first_pass() {
        // The replacement had succeeded before the check failed.
        false
    } else {
        new.is_part_of_update() || (new.is_part_of_move() || was_stopped) && !is_unschedulable(new)
    };

    let until = new.created_at.after(ready_timeout(&pass.service()));
    if !is_deliberate || pass.planning.now >= until {
        return None;
    }

    pass.planning.dirty_set.mark_at(until, pass.id, None);
    Some(until)
}

/// Whether a successor of `old` failed after `old` had ended. The slot is then down because of the
/// failure, and an update that tolerates failures does not wait for it. Compares log indexes,
/// because clocks may differ.
fn has_failed_since(tasks: &[Arc<Task>], old: &Task) -> bool {
    tasks
        .iter()
        .any(|t| t.created_at > old.created_at && ended_by_itself(t) && t.version > old.version)
}
