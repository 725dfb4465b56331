//! Counts the failures of an update, and writes its status.

use super::{
    dependencies::missing_dependencies,
    late_tasks::{is_late_task, is_unhealthy},
    sidecar_crashes::find_sidecar_crash,
};
use crate::{
    allocator::endpoints::{drop_taken_ports, endpoint_after},
    autoscale::restore_count,
    data_pause::explain_data_pause,
    failure_policy::{failure_action, named_failure_action},
    orchestrator::{
        causes::outdated::remaining_work,
        eligibility::is_excluded,
        replacement::{lost_files::mark_losses_of_rollback, settings::UpdateSettings},
        service_pass::ServicePass,
    },
    rollbacks::rollback_versions,
    slots::SlotKey,
};
use swarm_specs::predicates::is_rolling_back;
use swarm_specs::{
    admission::SpecAdmission,
    predicates::{has_interruptible_start, is_created_by_update, is_desired, last_end},
};
use swarm_state::{Rollout, Service, State, StoredSpec, Task, UNHEALTHY_GRACE};
use swarm_types::{
    FailureAction, TaskId, TaskState, Timestamp, UpdateState, UpdateStatus, Version,
};

/// Why an update pauses or rolls back.
#[derive(Clone)]
pub(super) struct FailureReason {
    /// The task that the text names.
    pub(super) task: Option<TaskId>,
    /// Continues a message such as "update paused".
    pub(super) text: String,
}

impl FailureReason {
    pub(super) fn of_task(task: &Task, text: String) -> Self {
        Self { task: Some(task.id), text }
    }

    pub(super) fn without_task(text: String) -> Self {
        Self { task: None, text }
    }
}

/// Counts the slot's failed tasks against the running update. Pauses or rolls back the update if
/// too many have failed.
pub(crate) fn monitor_slot(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    // A sidecar that ends with its primary is no failure of its update.
    if pass.service().rollout.is_none() || pass.is_sidecar && is_excluded(pass, key) {
        return;
    }

    for task in pass.tasks(key).iter() {
        let service = pass.service();
        let Some(rollout) = &service.rollout else { return };
        if service.is_paused() {
            return;
        }
        let settings = UpdateSettings::of(&service);
        if named_failure_action(&service) == Some(FailureAction::Continue) {
            return;
        }

        if rollout.failed.contains(&task.id) {
            continue;
        }

        let is_own = is_created_by_update(task, &service);
        let leader_since = pass.planning.leader_since;
        let early_end = last_end(task)
            .filter(|ended| is_desired(task) && is_early(ended, settings, leader_since));
        let is_overdue = if is_own {
            let is_starting = task.awaits_port() || has_interruptible_start(task);
            settings.is_overdue(task, pass.planning) || rollout.has_timed_out && is_starting
        } else {
            is_unhealthy(pass, task, settings)
        };
        let reason = match early_end {
            Some(ended) => early_exit_reason(&ended),
            None if is_overdue && !is_excluded(pass, key) => overdue_reason(pass, task, settings),
            None => match find_sidecar_crash(pass, task) {
                Some(reason) => reason,
                None => continue,
            },
        };

        if is_own || is_late_task(pass, task) {
            record_failure(pass, &service, task.id, &reason, settings);
        }
    }
}

/// Whether the last run of the task ended within the monitor period. An end that a new leader learns
/// of at once may have been at any time before the election, so it counts too.
fn is_early(ended: &Task, settings: UpdateSettings, leader_since: Timestamp) -> bool {
    let (Some(up), Some(available)) = (ended.up_since(), ended.first_available_at()) else {
        return true;
    };

    let mut since = up.max(available);
    if ended.updated_at >= leader_since {
        since = since.max(leader_since);
    }
    ended.updated_at.since(since) <= settings.monitor
}

/// The text up to the colon is Docker's.
pub(super) fn early_exit_reason(task: &Task) -> FailureReason {
    let cause = match (task.status.state, task.status.err.as_str()) {
        (TaskState::Complete, "") => "it exited with code 0".to_owned(),
        (state, "") => format!("it is {state}"),
        (_, error) => error.to_owned(),
    };
    let text = format!("due to failure or early termination of task {}: {cause}", task.id);
    FailureReason::of_task(task, text)
}

pub(super) fn overdue_reason(
    pass: &ServicePass<'_, '_>,
    task: &Task,
    settings: UpdateSettings,
) -> FailureReason {
    if task.is_failing_check() {
        let seconds = UNHEALTHY_GRACE.as_secs();
        let text = format!("because task {} has failed its health check for {seconds} s", task.id);
        return FailureReason::of_task(task, text);
    }

    if let Some(listening) = task.status.awaited_ports() {
        return FailureReason::of_task(task, format!("because task {} {listening}", task.id));
    }

    let has_timed_out = pass.service().rollout.as_ref().is_some_and(|own| own.has_timed_out);
    let limit = if has_timed_out {
        "the deployment's timeout".to_owned()
    } else {
        format!("{} s", settings.progress_timeout.as_secs())
    };

    let tasks = pass.tasks(SlotKey::of(task));
    if let Some(reason) = tasks.iter().find_map(|old| old.held_stop()) {
        return FailureReason::without_task(format!("after a wait of {limit}, because {reason}"));
    }

    let status = &task.status;
    let has_process = status.container_status.as_ref().is_some_and(|container| container.pid != 0);
    let detail = match (status.state, status.err.as_str()) {
        // Only its health check keeps a task with a process in this state.
        (TaskState::Starting, "") if has_process => "its health check has not passed",
        (_, "") => status.message.as_str(),
        (_, error) => error,
    };
    let text = format!(
        "because task {} did not run within {limit}; it is {}: {detail}",
        task.id,
        task.status.current_state()
    );
    FailureReason::of_task(task, text)
}

fn record_failure(
    pass: &mut ServicePass<'_, '_>,
    service: &Service,
    task: TaskId,
    reason: &FailureReason,
    settings: UpdateSettings,
) {
    let mut rollout = service.rollout.clone().unwrap_or_default();
    rollout.failed.push(task);

    #[expect(clippy::cast_precision_loss, reason = "a ratio of slots needs no more digits")]
    let ratio = rollout.failed.len() as f32 / rollout.slots_total.max(1) as f32;
    if ratio <= settings.max_failure_ratio {
        return pass.edit_service(|service| service.rollout = Some(rollout));
    }

    pause_or_roll_back(pass, reason);
}

/// Starts a rollback if the failure action requests one and it is possible. Otherwise pauses the
/// update until the operator changes the service.
pub(super) fn pause_or_roll_back(pass: &mut ServicePass<'_, '_>, reason: &FailureReason) {
    let now = pass.planning.now;
    let admission = pass.planning.admission;
    let state = pass.planning.state;
    let FailureReason { task: failed_task, text: reason } = reason;
    let action = failure_action(state, &pass.service());
    let data_obstacle = explain_data_pause(state, &pass.service());

    pass.edit_service(|service| {
        service.rollout = None;
        let rolling_back = is_rolling_back(service);
        let should_roll_back = action == FailureAction::Rollback && !rolling_back;
        let obstacle = if should_roll_back {
            rollback_obstacle(state, admission, service)
        } else {
            data_obstacle.map(str::to_owned)
        };
        let previous =
            if should_roll_back && obstacle.is_none() { service.previous.take() } else { None };

        match previous {
            Some(previous) => {
                service.endpoint = endpoint_after(&service.endpoint, &previous.spec);
                drop_taken_ports(state, service.id, &mut service.endpoint);
                service.current = restore_count(previous, service);
                service.spec_version = Version::default();
                set_status(
                    service,
                    UpdateState::RollbackStarted,
                    format!("update rolled back {reason}"),
                    now,
                );
                service.update.get_or_insert_default().rollback_reason.clone_from(reason);
            }
            None if rolling_back => set_status(
                service,
                UpdateState::RollbackPaused,
                format!("rollback paused {reason}"),
                now,
            ),
            None => {
                let obstacle = obstacle.map(|text| format!("; {text}")).unwrap_or_default();
                set_status(
                    service,
                    UpdateState::Paused,
                    format!("update paused {reason}{obstacle}"),
                    now,
                );
            }
        }

        service.update.get_or_insert_default().failed_task = *failed_task;
    });

    let service = pass.service();
    if is_rolling_back(&service) {
        // The count includes the failed task's slot, so the rollback completes only when that slot
        // runs again.
        start_update(pass, count_outdated(pass));
    }
}

/// Explains why the previous spec cannot start. A rollback to it would stop the running tasks
/// permanently.
fn rollback_obstacle(state: &State, admission: SpecAdmission, service: &Service) -> Option<String> {
    let previous = service.previous.as_ref()?;
    let stored = state.service(service.id)?;
    let payload_versions =
        rollback_versions(state, stored, &previous.spec, &previous.payload_versions);
    let restored = StoredSpec { payload_versions, ..previous.clone() };

    let missing = missing_dependencies(state, &previous.spec);
    if !missing.is_empty() {
        return Some(format!("it cannot be rolled back without {}", missing.join(", ")));
    }

    let refusal = admission
        .check(state, &restored)
        .and_then(|()| (admission.check_fallback)(state, &service.current, &restored))
        .err()?;
    Some(format!("it cannot be rolled back: {refusal}"))
}

/// Returns the number of slots that the update must change.
pub(super) fn count_outdated(pass: &ServicePass<'_, '_>) -> usize {
    let service = pass.service();
    pass.all_slots()
        .into_iter()
        .filter(|key| remaining_work(pass, *key, &service).is_some())
        .count()
}

pub(super) fn start_update(pass: &mut ServicePass<'_, '_>, slots: usize) {
    if is_rolling_back(&pass.service()) {
        mark_losses_of_rollback(pass);
    }

    let now = pass.planning.now;
    pass.edit_service(|service| {
        if !is_rolling_back(service) {
            service.update = None;
            set_status(service, UpdateState::Updating, "update in progress".to_owned(), now);
        }
        service.rollout =
            Some(Rollout { started: now, slots_total: slots as u64, ..Rollout::default() });
    });
}

pub(super) fn complete_update(pass: &mut ServicePass<'_, '_>) {
    let now = pass.planning.now;
    pass.edit_service(|service| {
        service.rollout = None;
        let (state, message) = if is_rolling_back(service) {
            (UpdateState::RollbackCompleted, "rollback completed")
        } else {
            (UpdateState::Completed, "update completed")
        };

        // The rollback of a canary completes at once, so no client has seen its reason yet.
        match &mut service.update {
            Some(update) if update.is_canary_rollback => {
                update.state = state;
                update.completed_at = Some(now);
            }
            _ => set_status(service, state, message.to_owned(), now),
        }
    });
}

fn set_status(service: &mut Service, state: UpdateState, message: String, now: Timestamp) {
    let status = service.update.get_or_insert_with(UpdateStatus::default);

    // Docker's text for the end of a rollback has no cause, and a stopped task does not say that it
    // was late or lacked a port.
    if state != UpdateState::RollbackCompleted {
        status.rollback_reason.clear();
    }
    status.message = message;
    status.state = state;
    status.failed_task = None;
    status.is_canary_rollback = false;

    match state {
        UpdateState::Updating | UpdateState::RollbackStarted => {
            status.started_at.get_or_insert(now);
        }
        UpdateState::Completed | UpdateState::RollbackCompleted => status.completed_at = Some(now),
        UpdateState::Paused | UpdateState::RollbackPaused => {}
    }
}
