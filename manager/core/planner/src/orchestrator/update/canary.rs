//! Monitors and stops the extra tasks of a canary. Restarts and drains treat their slots like any
//! other.
//!
//! A canary task never becomes a replica. After a promotion it serves until the update has replaced
//! the last replica, so the replicas keep their slots and the service never has fewer tasks than in
//! an update without a canary.

use super::{
    sidecar_crashes::find_sidecar_crash,
    verdict::{early_exit_reason, overdue_reason},
};
use crate::{
    canary::{canary_count, canary_policy, roll_back_canary},
    failure_policy::failure_action,
    orchestrator::{
        replacement::{settings::UpdateSettings, stop_cause::StopCause},
        service_pass::ServicePass,
    },
    slots::SlotKey,
};
use swarm_specs::predicates::{awaits_verdict, ended_by_itself, is_desired};
use swarm_types::{FailureAction, UpdateState};

/// Rolls back if the slot's canary task has ended, has crashed, does not start or stays unhealthy.
/// A crash of its sidecar counts too. A manual canary rolls back only if its spec names that action.
pub(crate) fn monitor_slot(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    let service = pass.service();
    let Some(policy) = canary_policy(&service) else { return };
    if !pass.is_canary(key) {
        return;
    }

    let settings = UpdateSettings::of(&service);
    let action = failure_action(pass.planning.state, &service);
    if policy.auto_after.is_none() && action != FailureAction::Rollback {
        return;
    }

    let Some(task) = pass.tasks(key).last().cloned() else { return };
    if !pass.is_taken(key) || pass.is_outdated(&task) || task.is_absent() {
        return;
    }

    // The restart policy has refused to replace a task that is not desired and keeps its slot.
    let has_ended =
        if is_desired(&task) { ended_by_itself(&task) } else { !task.has_given_up_slot() };
    let reason = if has_ended {
        early_exit_reason(&task)
    } else if let Some(crash) = task.last_crash() {
        early_exit_reason(&crash)
    } else if let Some(reason) = find_sidecar_crash(pass, &task) {
        reason
    } else if settings.is_overdue(&task, pass.planning) {
        overdue_reason(pass, &task, settings)
    } else {
        if awaits_verdict(&task) {
            pass.recheck_at(settings.progress_deadline(&task, pass.planning), key);
        }
        return;
    };

    let now = pass.planning.now;
    pass.edit_service(|service| roll_back_canary(service, &reason.text, reason.task, now));
}

/// Stops the canary tasks that are outdated or exceed the count. Running tasks stay first.
pub(crate) fn stop_surplus(pass: &mut ServicePass<'_, '_>) {
    let mut slots = pass.canary_slots();
    if slots.is_empty() {
        return;
    }

    slots.sort_by_key(|key| {
        !pass.tasks(*key).iter().any(|task| is_desired(task) && task.is_running())
    });

    let mut allowed = canary_count(&pass.service());
    for key in slots {
        let tasks = pass.tasks(key);
        if allowed > 0 && tasks.last().is_some_and(|task| !pass.is_outdated(task)) {
            allowed -= 1;
        } else if keeps_history(pass, key) {
            tasks
                .iter()
                .filter(|task| is_desired(task) || task.is_absent() || !task.has_given_up_slot())
                .for_each(|task| pass.stop(key, task.id, StopCause::SlotRemoved));
        } else {
            pass.remove_all(key);
        }
    }
}

pub(crate) fn missing_count(pass: &ServicePass<'_, '_>) -> u64 {
    let service = pass.service();
    if service.canary.is_none() {
        return 0;
    }

    canary_count(&service).saturating_sub(pass.canary_slots().len() as u64)
}

/// The tasks of a canary that was rolled back stay until the next update, because their logs
/// explain the failure.
pub(crate) fn keeps_history(pass: &ServicePass<'_, '_>, key: SlotKey) -> bool {
    let state = pass.service().update.as_ref().map(|update| update.state);
    matches!(state, Some(UpdateState::RollbackStarted | UpdateState::RollbackCompleted))
        && pass.is_canary(key)
}
