//! Runs rolling updates: replaces outdated tasks a few slots at a time, monitors the new tasks, and pauses or rolls back after failures.

use super::{
    dependencies::missing_dependencies,
    drain::move_deadline,
    global::{NodeEligibility, eligibility},
    handover::{down_until, stop_first_if_blocked},
    restart::stopping_predecessor,
    service_pass::ServicePass,
    update_settings::{UpdateSettings, is_rolling_back},
};
use crate::{
    allocator::endpoints::{drop_taken_ports, endpoint_after},
    autoscale::restore_count,
    canary::ROLLED_BACK,
    plan::Progress,
    planning_pass::PlanningPass,
    predicates::{is_desired, is_draining, is_live, is_on_node, task_to_replace},
    slots::SlotKey,
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_state::{Predecessor, Rollout, Service, Task};
use swarm_types::{FailureAction, TaskId, TaskState, Timestamp, UpdateState, UpdateStatus, Version};

fn is_paused(service: &Service) -> bool {
    service.update.as_ref().is_some_and(|u| matches!(u.state, UpdateState::Paused | UpdateState::RollbackPaused))
}

fn is_created_by_update(task: &Task, service: &Service, rollout: &Rollout) -> bool {
    task.by_update && task.spec == service.current.template && task.created_at >= rollout.started
}

/// Counts the slot's failed tasks against the running update. Pauses or rolls back the update if too many have failed.
pub(crate) fn monitor_slot(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    // A sidecar that ends with its primary is no failure of its update.
    if pass.service().rollout.is_none() || pass.is_sidecar && is_excluded(pass, key) {
        return;
    }
    for task in pass.tasks(key).iter() {
        let service = pass.service();
        let Some(rollout) = service.rollout.as_ref().filter(|_| !is_paused(&service)) else { return };
        let settings = UpdateSettings::of(&service);
        if settings.failure_action == FailureAction::Continue {
            return;
        }
        let early = task.running_since.is_none_or(|since| task.updated_at.since(since) <= settings.monitor);
        let ended = is_desired(task) && matches!(task.status.state, TaskState::Complete | TaskState::Failed | TaskState::Rejected);
        if !is_created_by_update(task, &service, rollout) || rollout.failed.contains(&task.id) {
            continue;
        }
        if ended && early {
            record_failure(pass, &service, task.id, &early_exit_reason(task), settings);
        } else if is_overdue(task, settings, pass.planning) && !is_excluded(pass, key) {
            record_failure(pass, &service, task.id, &overdue_reason(task, settings), settings);
        }
    }
}

/// Whether the slot belongs to a global service and its node is not eligible. An update neither changes nor waits for such a slot.
fn is_excluded(pass: &ServicePass<'_, '_>, key: SlotKey) -> bool {
    pass.is_global && eligibility(pass, key) != NodeEligibility::Eligible
}

/// The text up to the colon is Docker's.
pub(super) fn early_exit_reason(task: &Task) -> String {
    let cause = if task.status.err.is_empty() { format!("it is {}", task.status.state) } else { task.status.err.clone() };
    format!("due to failure or early termination of task {}: {cause}", task.id)
}

pub(super) fn is_overdue(task: &Task, settings: UpdateSettings, planning: &PlanningPass<'_>) -> bool {
    is_live(task) && task.status.state < TaskState::Running && planning.now >= progress_deadline(task, settings, planning)
}

/// Returns the time by which the task must run. It counts from the start of this leadership at the earliest.
pub(super) fn progress_deadline(task: &Task, settings: UpdateSettings, planning: &PlanningPass<'_>) -> Timestamp {
    task.created_at.max(planning.leader_since).after(settings.progress_timeout)
}

pub(super) fn overdue_reason(task: &Task, settings: UpdateSettings) -> String {
    let detail = if task.status.err.is_empty() { &task.status.message } else { &task.status.err };
    format!("because task {} did not run within {} s; it is {}: {detail}", task.id, settings.progress_timeout.as_secs(), task.status.state)
}

fn record_failure(pass: &mut ServicePass<'_, '_>, service: &Service, task: TaskId, reason: &str, settings: UpdateSettings) {
    let mut rollout = service.rollout.clone().unwrap_or_default();
    rollout.failed.push(task);
    #[expect(clippy::cast_precision_loss, reason = "a ratio of slots needs no more digits")]
    let ratio = rollout.failed.len() as f32 / rollout.slots_total.max(1) as f32;
    if ratio <= settings.max_failure_ratio {
        return pass.edit_service(|service| service.rollout = Some(rollout));
    }
    pause_or_roll_back(pass, reason, settings);
}

/// Starts a rollback if the failure action requests one and it is possible. Otherwise pauses the update until the operator changes the
/// service.
fn pause_or_roll_back(pass: &mut ServicePass<'_, '_>, reason: &str, settings: UpdateSettings) {
    let now = pass.planning.now;
    let state = pass.planning.state;
    pass.edit_service(|service| {
        service.rollout = None;
        let rolling_back = is_rolling_back(service);
        let should_roll_back = settings.failure_action == FailureAction::Rollback && !rolling_back;
        // A rollback to a spec that cannot start would stop the running tasks permanently.
        let missing = service
            .previous
            .as_ref()
            .filter(|_| should_roll_back)
            .map(|previous| missing_dependencies(state, &previous.spec))
            .unwrap_or_default();
        let previous = if should_roll_back && missing.is_empty() { service.previous.take() } else { None };
        match previous {
            Some(previous) => {
                service.endpoint = endpoint_after(&service.endpoint, &previous.spec);
                drop_taken_ports(state, service.id, &mut service.endpoint);
                service.current = restore_count(previous, service);
                service.spec_version = Version::default();
                set_status(service, UpdateState::RollbackStarted, format!("update rolled back {reason}"), now);
            }
            None if rolling_back => set_status(service, UpdateState::RollbackPaused, format!("rollback paused {reason}"), now),
            None if !missing.is_empty() => {
                let message = format!("update paused {reason}; it cannot be rolled back without {}", missing.join(", "));
                set_status(service, UpdateState::Paused, message, now);
            }
            None => set_status(service, UpdateState::Paused, format!("update paused {reason}"), now),
        }
    });
    let service = pass.service();
    if is_rolling_back(&service) {
        // The count includes the failed task's slot, so the rollback completes only when that slot runs again.
        let settings = UpdateSettings::of(&service);
        let outdated = inspect_slots(pass, pass.all_slots(), settings).iter().filter(|slot| slot.outdated).count();
        start_update(pass, outdated);
    }
}

fn set_status(service: &mut Service, state: UpdateState, message: String, now: Timestamp) {
    let status = service.update.get_or_insert_with(UpdateStatus::default);
    status.state = state;
    status.message = message;
    match state {
        UpdateState::Updating | UpdateState::RollbackStarted => {
            status.started_at.get_or_insert(now);
        }
        UpdateState::Completed | UpdateState::RollbackCompleted => status.completed_at = Some(now),
        UpdateState::Paused | UpdateState::RollbackPaused => {}
    }
}

struct SlotProgress {
    key: SlotKey,
    /// The slot has an outdated task, or more than one desired task.
    outdated: bool,
    /// The slot is outdated and has no up-to-date task yet.
    unstarted: bool,
    /// A task of the update does not run yet.
    waiting: bool,
    /// The slot is moving off a drained node, which counts against the parallelism.
    moving: bool,
    /// The reason why the update no longer waits for the slot.
    stuck: Option<String>,
    /// The end of the update delay that follows this slot's replacement.
    delay_until: Option<Timestamp>,
    runs: bool,
    /// The progress deadline of the task that does not run yet.
    deadline: Option<Timestamp>,
    /// The last time at which a task of this update was created or started to run.
    progressed_at: Option<Timestamp>,
}

impl SlotProgress {
    fn is_unfinished(&self) -> bool {
        self.waiting || self.outdated && self.stuck.is_none()
    }
}

/// Starts, advances or ends the service's update.
pub(crate) fn advance_update(pass: &mut ServicePass<'_, '_>, reconciled: &BTreeSet<SlotKey>) -> Progress {
    let service = pass.service();
    let settings = UpdateSettings::of(&service);
    if is_paused(&service) || service.canary.is_some() {
        return stop_duplicate_tasks(pass, reconciled, settings);
    }
    let is_updating = service.update.as_ref().is_some_and(|u| matches!(u.state, UpdateState::Updating | UpdateState::RollbackStarted));
    // Without a running update, only the reconciled slots can have become outdated.
    let mut slots =
        if is_updating { inspect_slots(pass, pass.all_slots(), settings) } else { inspect_slots(pass, reconciled.clone(), settings) };
    if !is_updating && slots.iter().any(|slot| slot.outdated) {
        slots = inspect_slots(pass, pass.all_slots(), settings);
    }
    if service.rollout.is_none() {
        let outdated = slots.iter().filter(|slot| slot.outdated).count();
        if outdated == 0 {
            if is_updating {
                complete_update(pass);
            }
            return Progress::Complete;
        }
        start_update(pass, outdated);
        // The tasks of an earlier update with the same template do not belong to this one.
        slots = inspect_slots(pass, slots.into_iter().map(|slot| slot.key), settings);
    }
    for slot in slots.iter().filter(|slot| slot.outdated && !slot.unstarted) {
        if pass.is_full() {
            return Progress::SlotsOnly;
        }
        stop_superseded_tasks(pass, slot.key, settings.start_first);
    }
    for slot in slots.iter().filter(|slot| settings.start_first && slot.outdated && !slot.unstarted) {
        stop_first_if_blocked(pass, slot.key);
    }
    let progress = start_replacements(pass, &slots, settings);
    let slots = inspect_slots(pass, slots.into_iter().map(|slot| slot.key), settings);
    for (key, at) in slots.iter().filter_map(|slot| Some((slot.key, slot.deadline?))) {
        pass.planning.dirty_set.mark_at(at, pass.id, Some(key));
    }
    let is_open = slots.iter().any(SlotProgress::is_unfinished);
    let stuck = slots.iter().find(|slot| slot.outdated && slot.stuck.is_some()).and_then(|slot| slot.stuck.clone());
    match stuck.filter(|_| !is_open).or_else(|| stall_reason(pass, &slots, settings)) {
        // A slot that keeps its old task prevents completion, regardless of the tolerated failures.
        Some(reason) => pause_or_roll_back(pass, &reason, settings),
        None => complete_after_monitor(pass, is_open, settings),
    }
    progress
}

/// Leaves one running task in each slot during a pause or a canary: the newest, or an up-to-date one if there is one. That task must first
/// run for the monitor period, so that a task in a crash loop does not replace one that works.
fn stop_duplicate_tasks(pass: &mut ServicePass<'_, '_>, reconciled: &BTreeSet<SlotKey>, settings: UpdateSettings) -> Progress {
    for &key in reconciled {
        let tasks = pass.tasks(key);
        let running = || tasks.iter().filter(|t| is_desired(t) && !is_draining(t) && t.status.state == TaskState::Running);
        let Some(kept) = running().max_by_key(|t| (!pass.is_outdated(t), t.created_at)).filter(|_| running().count() > 1) else { continue };
        // An agent cannot report a failure while there is no leader.
        let monitor_end = kept.running_since.unwrap_or_default().max(pass.planning.leader_since).after(settings.monitor);
        if pass.planning.now < monitor_end {
            pass.recheck_at(monitor_end, key);
            continue;
        }
        if pass.is_full() {
            return Progress::Partial;
        }
        running().filter(|t| t.id != kept.id).for_each(|task| pass.stop(key, task.id, true));
        pass.edit(key, kept.id, |task| task.replaced = false);
    }
    Progress::Complete
}

/// Returns the reason to abort an update that has stalled, for example because its tasks keep failing or wait for each other. While slots
/// remain, the update must create or start a task within twice the progress timeout, plus the delay.
fn stall_reason(pass: &mut ServicePass<'_, '_>, slots: &[SlotProgress], settings: UpdateSettings) -> Option<String> {
    let started = pass.service().rollout.as_ref()?.started;
    let first = slots.iter().find(|slot| slot.is_unfinished())?;
    let timeout = settings.progress_timeout.saturating_mul(2).saturating_add(settings.delay);
    let until =
        slots.iter().filter_map(|slot| slot.progressed_at).fold(started.max(pass.planning.leader_since), Timestamp::max).after(timeout);
    if pass.planning.now < until {
        pass.planning.dirty_set.mark_at(until, pass.id, None);
        return None;
    }
    let tasks = pass.tasks(first.key);
    let status = &tasks.iter().rev().find(|t| !t.status.err.is_empty()).or(tasks.last())?.status;
    let detail = if status.err.is_empty() { &status.message } else { &status.err };
    Some(format!("because it made no progress within {} s: {detail}", timeout.as_secs()))
}

/// Skips the slots that are free, excluded or those of canary tasks.
fn inspect_slots(pass: &ServicePass<'_, '_>, keys: impl IntoIterator<Item = SlotKey>, settings: UpdateSettings) -> Vec<SlotProgress> {
    let service = pass.service();
    keys.into_iter().filter_map(|key| inspect_slot(pass, key, &service, settings)).collect()
}

fn inspect_slot(pass: &ServicePass<'_, '_>, key: SlotKey, service: &Service, settings: UpdateSettings) -> Option<SlotProgress> {
    if !pass.is_taken(key) || pass.is_canary(key) || is_excluded(pass, key) {
        return None;
    }
    let tasks = pass.tasks(key);
    let is_current = |task: &Task| task.spec == service.current.template;
    let is_outdated = |task: &Task| !is_current(task) && pass.is_outdated(task);
    let mut slot = SlotProgress {
        key,
        outdated: false,
        unstarted: false,
        waiting: false,
        moving: move_deadline(&tasks, pass.planning.now).is_some(),
        stuck: None,
        delay_until: None,
        runs: false,
        deadline: None,
        progressed_at: None,
    };
    if pass.planning.moving_slots.contains(&(pass.id, key)) {
        return Some(SlotProgress { waiting: true, ..slot });
    }
    let mut desired = 0;
    let mut outdated = 0;
    for task in tasks.iter() {
        if is_desired(task) && !is_draining(task) {
            desired += 1;
            outdated += usize::from(is_outdated(task));
            slot.runs |= task.status.state == TaskState::Running;
        }
        if !task.by_update || !is_current(task) {
            continue;
        }
        // This includes the tasks of an update that this one superseded.
        if is_overdue(task, settings, pass.planning) {
            slot.stuck = Some(overdue_reason(task, settings));
        } else if is_live(task) && task.status.state < TaskState::Running {
            slot.waiting = true;
            slot.deadline = Some(progress_deadline(task, settings, pass.planning));
        }
        if service.rollout.as_ref().is_some_and(|rollout| is_created_by_update(task, service, rollout)) {
            let ended = task.status.state.is_terminal().then_some(task.updated_at);
            let delay_end = task.running_since.or(ended).map(|done| done.after(settings.delay));
            slot.progressed_at = slot.progressed_at.max(task.running_since).max(Some(task.created_at));
            slot.delay_until = slot.delay_until.max(delay_end.filter(|until| pass.planning.now < *until));
        }
    }
    let ended_outdated = desired == 0 && tasks.last().is_some_and(|t| is_outdated(t));
    slot.outdated = desired > 1 || outdated > 0 || ended_outdated;
    slot.unstarted = outdated == desired && (outdated > 0 || ended_outdated);
    // The successor from this update has failed and is not restarted. Another attempt would fail too. A removed one has not failed.
    let own = |task: &&Arc<Task>| is_current(task) && service.rollout.as_ref().is_some_and(|rollout| task.created_at >= rollout.started);
    if let Some(failed) = tasks.last().filter(|t| slot.unstarted && !is_desired(t) && t.desired_state < TaskState::Remove).filter(own) {
        slot.unstarted = false;
        slot.stuck = Some(early_exit_reason(failed));
    }
    Some(slot)
}

fn start_update(pass: &mut ServicePass<'_, '_>, slots: usize) {
    let now = pass.planning.now;
    pass.edit_service(|service| {
        if !is_rolling_back(service) {
            service.update = None;
            set_status(service, UpdateState::Updating, "update in progress".to_owned(), now);
        }
        service.rollout = Some(Rollout { started: now, slots_total: slots as u64, ..Rollout::default() });
    });
}

fn complete_update(pass: &mut ServicePass<'_, '_>) {
    let now = pass.planning.now;
    pass.edit_service(|service| {
        service.rollout = None;
        let (state, message) = if is_rolling_back(service) {
            (UpdateState::RollbackCompleted, "rollback completed")
        } else {
            (UpdateState::Completed, "update completed")
        };
        // The rollback of a canary completes at once, so no client has seen its reason yet.
        let reason = service.update.as_ref().map(|update| update.message.as_str()).filter(|message| message.starts_with(ROLLED_BACK));
        set_status(service, state, reason.unwrap_or(message).to_owned(), now);
    });
}

/// Stops all tasks of the slot except the most advanced up-to-date one. With start-first, waits until that task runs.
fn stop_superseded_tasks(pass: &mut ServicePass<'_, '_>, key: SlotKey, start_first: bool) {
    let tasks = pass.tasks(key);
    let clean = tasks.iter().filter(|t| is_live(t) && !pass.is_outdated(t));
    let Some(kept) = clean.max_by_key(|t| (t.status.state, t.desired_state, t.created_at)).cloned() else { return };
    let is_starting = start_first || task_to_replace(&tasks, &kept).is_some() || kept.desired_state == TaskState::Running;
    let runs = |t: &Arc<Task>| is_desired(t) && t.status.state == TaskState::Running;
    if is_starting && kept.status.state != TaskState::Running && (start_first || tasks.iter().any(runs)) {
        return;
    }
    // A cancelled drain can leave a waiting successor beside a running task. A handover makes that slot respect the parallelism.
    if let Some(old) = tasks.iter().find(|t| runs(t)).filter(|_| kept.status.state != TaskState::Running) {
        return pass
            .edit(key, kept.id, |task| task.predecessor = Some(Box::new(Predecessor { task: old.id, until: Timestamp::default() })));
    }
    for task in tasks.iter().filter(|t| is_desired(t) && t.id != kept.id) {
        pass.stop(key, task.id, true);
    }
    let predecessor =
        if kept.desired_state == TaskState::Ready { kept.predecessor().or_else(|| stopping_predecessor(pass, key)) } else { None };
    if kept.replaced || predecessor != kept.predecessor() {
        pass.edit(key, kept.id, |task| {
            task.replaced = false;
            task.predecessor = predecessor.map(Box::new);
        });
    }
}

/// Starts replacements in as many slots as the parallelism allows. Slots without a running task go first.
fn start_replacements(pass: &mut ServicePass<'_, '_>, slots: &[SlotProgress], settings: UpdateSettings) -> Progress {
    let mut busy = 0;
    for slot in slots.iter().filter(|slot| slot.waiting || slot.moving || slot.delay_until.is_some()) {
        busy += 1;
        if let Some(until) = slot.delay_until {
            pass.planning.dirty_set.mark_at(until, pass.id, None);
        }
    }
    let mut unstarted: Vec<(bool, bool, SlotKey)> = Vec::new();
    for slot in slots.iter().filter(|slot| slot.unstarted) {
        // A slot that is already deliberately down costs no further replica, so it may exceed the parallelism.
        unstarted.push((slot.runs, down_until(pass, slot.key).is_none(), slot.key));
    }
    unstarted.sort_unstable();
    for (_, adds_downtime, key) in unstarted {
        if adds_downtime && busy >= settings.parallelism {
            break;
        }
        busy += 1;
        if pass.is_full() {
            return Progress::SlotsOnly;
        }
        let tasks = pass.tasks(key);
        // With stop-first, only a running task is worth keeping while the new one pulls its image. A task without a node never is.
        let is_worth_keeping =
            |t: &&Arc<Task>| is_live(t) && (settings.start_first && is_on_node(t) || t.status.state == TaskState::Running);
        let furthest = tasks.iter().filter(is_worth_keeping).max_by_key(|t| (t.status.state, t.created_at));
        for task in tasks.iter().filter(|t| is_desired(t)) {
            if furthest.is_some_and(|f| f.id == task.id) {
                // The task stays until its successor runs or is ready. Spreading no longer counts it.
                pass.edit(key, task.id, |task| task.replaced = true);
            } else {
                pass.stop(key, task.id, true);
            }
        }
        let handover = furthest.filter(|_| !settings.start_first);
        let handover = handover.map(|old| Predecessor { task: old.id, until: Timestamp::default() });
        let predecessor = handover.or_else(|| stopping_predecessor(pass, key));
        pass.create(key, |task| {
            task.by_update = true;
            task.predecessor = predecessor.map(Box::new);
        });
    }
    Progress::Complete
}

/// Completes the update when all slots are finished and the last monitor period has passed.
fn complete_after_monitor(pass: &mut ServicePass<'_, '_>, open: bool, settings: UpdateSettings) {
    let Some(rollout) = pass.service().rollout.clone() else { return };
    let now = pass.planning.now;
    if open {
        if !rollout.last_slot_done.is_zero() {
            set_last_slot_done(pass, Timestamp::default());
        }
    } else if rollout.last_slot_done.is_zero() {
        set_last_slot_done(pass, now);
        pass.planning.dirty_set.mark_at(now.after(settings.monitor), pass.id, None);
    } else if now >= rollout.last_slot_done.after(settings.monitor) {
        complete_update(pass);
    } else {
        pass.planning.dirty_set.mark_at(rollout.last_slot_done.after(settings.monitor), pass.id, None);
    }
}

fn set_last_slot_done(pass: &mut ServicePass<'_, '_>, at: Timestamp) {
    pass.edit_service(|service| {
        if let Some(rollout) = &mut service.rollout {
            rollout.last_slot_done = at;
        }
    });
}
