//! Lets an update whose tasks have found no node be judged when they get one.
//!
//! The scheduler takes a task out of the update if it finds no node and its slot was down before,
//! so that it blocks no other slot. If that happens to all new tasks, nothing has shown that the
//! spec works. These *late tasks* then give the verdict. They have no deadline while they start,
//! because the update has taken nothing down.

use crate::{
    orchestrator::{
        causes::outdated::is_part_of_update, replacement::settings::UpdateSettings,
        service_pass::ServicePass,
    },
    slots::SlotKey,
};
use std::sync::Arc;
use swarm_specs::predicates::{awaits_verdict, is_created_by_update, last_end};
use swarm_state::{Service, Task};

/// Whether the update must stay open, because its first late task has yet to run. Schedules a pass
/// for the time at which a failing health check counts.
pub(super) fn awaits_late_task(pass: &mut ServicePass<'_, '_>, settings: UpdateSettings) -> bool {
    let late = list_late_tasks(pass);

    for task in late.iter().filter(|task| task.is_failing_check()) {
        let deadline = settings.progress_deadline(task, pass.planning);
        if pass.planning.now < deadline {
            pass.recheck_at(deadline, SlotKey::of(task));
        }
    }

    let is_awaited = |task: &Task| awaits_verdict(task) && !is_unhealthy(pass, task, settings);
    late.iter().any(|task| is_awaited(task)) && !late.iter().any(|task| has_run_or_failed(task))
}

/// Whether the failure of this task counts against the update, although the task is no part of it.
pub(super) fn is_late_task(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    is_first_attempt(task, &pass.service())
        && list_late_tasks(pass).iter().any(|late| late.id == task.id)
}

/// Whether the task has failed its health check for too long.
pub(super) fn is_unhealthy(
    pass: &ServicePass<'_, '_>,
    task: &Task,
    settings: UpdateSettings,
) -> bool {
    task.is_failing_check() && settings.is_overdue(task, pass.planning)
}

/// Returns nothing if a task of the update itself gives the verdict.
fn list_late_tasks(pass: &ServicePass<'_, '_>) -> Vec<Arc<Task>> {
    // A sidecar has its node from the start, and leaves the update only with its primary.
    if pass.is_sidecar {
        return Vec::new();
    }

    let service = pass.service();
    let mut late = Vec::new();
    for key in pass.all_slots() {
        for task in pass.tasks(key).iter() {
            if is_created_by_update(task, &service) {
                if awaits_verdict(task) || has_run_or_failed(task) {
                    return Vec::new();
                }
            } else if is_first_attempt(task, &service) && is_part_of_update(pass, key) {
                late.push(Arc::clone(task));
            }
        }
    }

    late
}

/// Whether the task tries the new spec for its slot. Its restarts would count the slot again.
fn is_first_attempt(task: &Task, service: &Service) -> bool {
    let is_new = service.rollout.as_ref().is_some_and(|rollout| task.created_at >= rollout.started);
    is_new && service.is_target_template(task.spec) && task.failures.is_empty()
}

fn has_run_or_failed(task: &Task) -> bool {
    task.first_available_at().is_some() || last_end(task).is_some()
}
