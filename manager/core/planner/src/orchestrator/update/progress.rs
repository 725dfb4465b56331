//! Decides when an update starts, stalls and completes.

use super::{
    late_tasks::awaits_late_task,
    routes::{RouteVerdict, has_broken_route, judge_routes},
    verdict::{
        FailureReason, complete_update, count_outdated, early_exit_reason, overdue_reason,
        pause_or_roll_back, start_update,
    },
};
use crate::{
    failure_policy::rolls_back_by_default,
    orchestrator::{
        causes::outdated::{UpdateWork, is_part_of_update, remaining_work},
        replacement::{
            handover::stop_first_if_blocked,
            overlap::{stop_duplicate_tasks, stop_superseded_tasks},
            settings::UpdateSettings,
        },
        service_pass::ServicePass,
    },
    pending_rollbacks::may_roll_back_stack,
    plan::Progress,
    slots::SlotKey,
};
use std::{collections::BTreeSet, time::Duration};
use swarm_specs::predicates::{awaits_verdict, is_created_by_update};
use swarm_state::Service;
use swarm_types::Timestamp;

/// Starts an update if a slot is outdated or a new route does not work, and ends the replacements
/// whose new task runs. It precedes the beginning of further ones.
pub(crate) fn advance_update(
    pass: &mut ServicePass<'_, '_>,
    reconciled: &BTreeSet<SlotKey>,
) -> Progress {
    let service = pass.service();
    let settings = UpdateSettings::of(&service);
    if !service.is_rolling() {
        return stop_duplicate_tasks(pass, reconciled, settings);
    }

    if service.rollout.is_none() {
        // Without a running update, only the reconciled slots can have become outdated.
        if !service.is_updating()
            && reconciled.iter().all(|key| remaining_work(pass, *key, &service).is_none())
        {
            if has_broken_route(pass) {
                let slots = pass.all_slots().len();
                start_update(pass, slots);
            }
            return Progress::Complete;
        }
        match count_outdated(pass) {
            0 => complete_update(pass),
            count => start_update(pass, count),
        }
    }

    let service = pass.service();
    let mut begun = pass.all_slots();
    begun.retain(|key| {
        matches!(
            remaining_work(pass, *key, &service),
            Some(UpdateWork::Finish | UpdateWork::Failed(_))
        )
    });

    for key in &begun {
        if pass.is_full() {
            return Progress::SlotsOnly;
        }
        stop_superseded_tasks(pass, *key, settings.start_first);
    }
    if settings.start_first {
        for key in begun {
            stop_first_if_blocked(pass, key);
        }
    }

    Progress::Complete
}

/// Completes the running update, or ends it if it cannot complete.
pub(crate) fn judge_update(pass: &mut ServicePass<'_, '_>) {
    let service = pass.service();
    if service.rollout.is_none() || !service.is_rolling() {
        return;
    }

    let settings = UpdateSettings::of(&service);
    let awaits_route = match judge_routes(pass, settings) {
        RouteVerdict::Served => false,
        RouteVerdict::Pending => true,
        RouteVerdict::Failed(text) => {
            return pause_or_roll_back(pass, &FailureReason::without_task(text));
        }
    };

    let slots = Vec::from_iter(
        pass.all_slots().into_iter().filter_map(|key| inspect_slot(pass, key, &service, settings)),
    );
    let is_open = slots.iter().any(|slot| slot.is_unfinished);
    let stuck = if is_open { None } else { slots.iter().find_map(|slot| slot.stuck.clone()) };

    match stuck.or_else(|| stall_reason(pass, &slots, settings).map(FailureReason::without_task)) {
        // A slot that keeps its old task prevents completion, regardless of the tolerated failures.
        Some(reason) => pause_or_roll_back(pass, &reason),
        None => {
            let is_open = is_open || awaits_route || awaits_late_task(pass, settings);
            complete_after_monitor(pass, is_open, settings);
        }
    }
}

struct SlotProgress {
    key: SlotKey,
    is_unfinished: bool,
    /// The reason why the update no longer waits for a slot that keeps its old task.
    stuck: Option<FailureReason>,
    /// The last time at which a task of this update was created or started to run.
    progressed_at: Option<Timestamp>,
}

/// Schedules a pass for the progress deadline of each task that does not run yet.
fn inspect_slot(
    pass: &mut ServicePass<'_, '_>,
    key: SlotKey,
    service: &Service,
    settings: UpdateSettings,
) -> Option<SlotProgress> {
    if !is_part_of_update(pass, key) {
        return None;
    }

    let mut slot = SlotProgress {
        key,
        is_unfinished: pass.is_held_by_volume_move(key),
        stuck: None,
        progressed_at: None,
    };
    if slot.is_unfinished {
        return Some(slot);
    }

    // This includes the tasks of an update that this one superseded.
    for task in pass
        .tasks(key)
        .iter()
        .filter(|task| task.is_part_of_update() && service.is_target_template(task.spec))
    {
        if settings.is_overdue(task, pass.planning) {
            slot.stuck = Some(overdue_reason(pass, task, settings));
        } else if awaits_verdict(task) {
            slot.is_unfinished = true;
            pass.recheck_at(settings.progress_deadline(task, pass.planning), key);
        }
        if is_created_by_update(task, service) {
            slot.progressed_at =
                slot.progressed_at.max(task.first_available_at()).max(Some(task.created_at));
        }
    }

    match remaining_work(pass, key, service) {
        None => slot.stuck = None,
        Some(UpdateWork::Failed(task)) => slot.stuck = Some(early_exit_reason(&task)),
        Some(UpdateWork::Begin | UpdateWork::Finish) => slot.is_unfinished |= slot.stuck.is_none(),
    }
    Some(slot)
}

/// Returns the reason to abort an update that has stalled, for example because its tasks keep
/// failing or wait for each other. While slots remain, the update must create or start a task
/// within twice the progress timeout, plus the delay.
fn stall_reason(
    pass: &mut ServicePass<'_, '_>,
    slots: &[SlotProgress],
    settings: UpdateSettings,
) -> Option<String> {
    let started = pass.service().rollout.as_ref()?.started;
    let first = slots.iter().find(|slot| slot.is_unfinished)?;

    let timeout = settings.progress_timeout.saturating_mul(2).saturating_add(settings.delay);
    let until = slots
        .iter()
        .filter_map(|slot| slot.progressed_at)
        .fold(started.max(pass.planning.leader_since), Timestamp::max)
        .after(timeout);
    if pass.planning.now < until {
        pass.planning.dirty_set.mark_at(until, pass.id, None);
        return None;
    }

    if let Some(reason) = slots.iter().find_map(|slot| pass.hold_reason(slot.key)) {
        return Some(format!("after a wait of {} s, because {reason}", timeout.as_secs()));
    }

    let tasks = pass.tasks(first.key);
    let status = &tasks.iter().rev().find(|t| !t.status.err.is_empty()).or(tasks.last())?.status;
    let crash = status.unhealed_crash();
    let status = crash.as_ref().unwrap_or(status);
    let detail = if status.err.is_empty() { &status.message } else { &status.err };
    Some(format!("because it made no progress within {} s: {detail}", timeout.as_secs()))
}

/// Completes the update when all slots are finished and the last monitor period has passed.
fn complete_after_monitor(pass: &mut ServicePass<'_, '_>, open: bool, settings: UpdateSettings) {
    let Some(rollout) = pass.service().rollout.clone() else { return };
    let now = pass.planning.now;

    if open {
        if !rollout.last_slot_done.is_zero() {
            set_last_slot_done(pass, Timestamp::default());
        }
        return;
    }

    let period = choose_last_period(pass, settings);
    if rollout.last_slot_done.is_zero() {
        set_last_slot_done(pass, now);
        pass.planning.dirty_set.mark_at(now.after(period), pass.id, None);
        return;
    }

    // No agent could report a crash while the cluster had no leader.
    let monitor_end = rollout.last_slot_done.max(pass.planning.leader_since).after(period);
    if now >= monitor_end {
        complete_update(pass);
    } else {
        pass.planning.dirty_set.mark_at(monitor_end, pass.id, None);
    }
}

/// Returns for how long the update goes on after its last slot.
///
/// A command waits as long as its update may roll back, and the default health check would make
/// that two minutes. So only an operator who has asked for a rollback pays for the longer period.
fn choose_last_period(pass: &ServicePass<'_, '_>, settings: UpdateSettings) -> Duration {
    let state = pass.planning.state;
    let service = pass.service();

    if rolls_back_by_default(state, &service) && !may_roll_back_stack(state, &service) {
        settings.plain_monitor
    } else {
        settings.monitor
    }
}

fn set_last_slot_done(pass: &mut ServicePass<'_, '_>, at: Timestamp) {
    pass.edit_service(|service| {
        if let Some(rollout) = &mut service.rollout {
            rollout.last_slot_done = at;
        }
    });
}
