//! Reconciles a job on a schedule: creates and retries the tasks of its active runs, and judges
//! those runs.
//!
//! All runs share the slots, and the iteration of a task names its run. Each new task gets the
//! current spec, because only that spec has passed admission and keeps its secrets and networks. A
//! task stays as long as its run is in the history.

use super::{
    eligibility::{NodeEligibility, eligibility},
    orphans,
    replacement::{
        handover,
        predecessor::{stopping_predecessor, waits_until},
        restart::inherited_history,
        stop_cause::StopCause,
    },
    service_pass::ServicePass,
};
use crate::{
    cron::{
        next_run_at,
        occurrences::{follow_clock_back, handle_due},
        runs::{end_run, iteration_of, run_of, run_size, store_schedule},
    },
    plan::Progress,
    slots::SlotKey,
};
use std::{collections::BTreeMap, sync::Arc};
use swarm_specs::{
    defaults::REPORT_GRACE,
    predicates::{
        ended_by_itself, is_live, is_misassigned, is_on_node, is_stop_final, is_unplaced,
        is_unregistered, may_run_tasks,
    },
};
use swarm_state::{Predecessor, RunLimits, ScheduleState, Task};
use swarm_types::{
    Availability, RestartCondition, TaskState, Timestamp,
    schedule::{Overlap, RunState, SchedulePolicy, format_duration},
};

/// Applies if the restart policy has no limit, so that a failing run ends.
pub(super) const RETRIES: u64 = 2;

pub(super) fn reconcile_scheduled_job(
    pass: &mut ServicePass<'_, '_>,
    stored: &ScheduleState,
) -> Progress {
    if pass.is_full() {
        return Progress::Partial;
    }

    let now = pass.planning.now;
    let mut schedule = stored.clone();
    follow_clock_back(&mut schedule, now);
    pass.all_slots().into_iter().for_each(|key| orphans::end_lost_tasks(pass, key));
    end_finished_runs(pass, &mut schedule);

    let grace_end = schedule
        .active
        .keys()
        .filter_map(|number| grace_end(pass, &schedule, *number))
        .find(|end| now < *end);
    let admit = || pass.planning.admission.check(pass.planning.state, &pass.service().current);
    let next =
        grace_end.or_else(|| handle_due(&mut schedule, &pass.service().current.spec, now, admit));
    if schedule.last_number != stored.last_number {
        // A global run without a node fails at once.
        end_finished_runs(pass, &mut schedule);
    }

    retire_tasks(pass, &schedule);
    start_tasks(pass, &schedule);

    let deadlines = schedule.active.keys().filter_map(|number| deadline(pass, &schedule, *number));
    if let Some(at) = deadlines.chain(next).min() {
        pass.planning.dirty_set.mark_at(at, pass.id, None);
    }
    if schedule != *stored {
        pass.edit_service(|service| store_schedule(service, schedule));
    }

    if pass.is_full() { Progress::Partial } else { Progress::Complete }
}

/// Retries the failed tasks, and ends the runs that have no work or no time left.
fn end_finished_runs(pass: &mut ServicePass<'_, '_>, schedule: &mut ScheduleState) {
    let now = pass.planning.now;
    for (number, limits) in schedule.active.clone() {
        for (key, task) in last_attempts(pass, number) {
            if is_unplaced(&task)
                && task.spec != pass.service().current.template
                && (!pass.is_global || takes_part(pass, key))
            {
                renew_unplaced(pass, key, &task);
            } else {
                retry_if_failed(pass, key, &task);
            }
        }

        let attempts = last_attempts(pass, number);
        let is_finished = !attempts.values().any(|task| is_open(task))
            && unstarted_slots(pass, limits, &attempts).is_empty();

        if !is_finished && deadline(pass, schedule, number).is_none_or(|deadline| now < deadline) {
            continue;
        }

        let total = attempts.len().max(usize::try_from(limits.completions).unwrap_or(usize::MAX));
        let completed =
            attempts.values().filter(|task| task.status.state == TaskState::Complete).count();
        let missing = total - completed;
        let (state, message) = match (total, missing) {
            _ if !is_finished => (
                RunState::TimedOut,
                format!("it did not end within {}", format_duration(limits.timeout)),
            ),
            (0, _) => (RunState::Failed, "no active node satisfies its constraints".to_owned()),
            (_, 0) => (RunState::Succeeded, String::new()),
            (1, _) => (RunState::Failed, "its task did not complete".to_owned()),
            _ => (RunState::Failed, format!("{missing} of its {total} tasks did not complete")),
        };
        end_run(schedule, number, state, message, now);
    }
}

/// Returns the run's newest task in each slot.
fn last_attempts(pass: &ServicePass<'_, '_>, run: u64) -> BTreeMap<SlotKey, Arc<Task>> {
    let last =
        |key| Some((key, Arc::clone(pass.tasks(key).iter().rfind(|task| run_of(task) == run)?)));
    pass.all_slots().into_iter().filter_map(last).collect()
}

/// Whether the task may still complete or get a successor. An absent task may complete.
fn is_open(task: &Task) -> bool {
    !is_stop_final(task) && task.status.state != TaskState::Complete
}

/// The current spec may have corrected the constraint for which the task waits.
fn renew_unplaced(pass: &mut ServicePass<'_, '_>, key: SlotKey, task: &Task) {
    pass.remove(key, task, StopCause::NoContainer);
    pass.create(key, |new| {
        new.job_iteration = task.job_iteration;
        new.inherit_restart_delay(task);
        new.inherit_predecessor(task);
    });
}

/// The loss of a node uses an attempt too, which bounds the tasks of a run.
fn retry_if_failed(pass: &mut ServicePass<'_, '_>, key: SlotKey, task: &Task) {
    if task.is_absent() {
        if must_end_absence(pass) {
            pass.shut_down(key, task.id, StopCause::RunEnded, false);
        }
        return;
    }

    let has_lost_node = task.node_id.is_some()
        && !may_run_tasks(pass.planning.node(task.node_id).map(|node| &**node));
    let is_excluded = pass.is_global && !takes_part(pass, key);
    let has_failed =
        task.status.state.is_terminal() || has_lost_node || is_excluded && is_unplaced(task);
    if !is_open(task) || !has_failed {
        return;
    }
    if let Some(at) = waits_until(pass, key, task)
        && task.status.state.is_terminal()
    {
        return pass.recheck_at(at, key);
    }

    let rules = pass.template().restart;
    let retries_max = if rules.max_attempts == 0 { RETRIES } else { rules.max_attempts };
    let attempts = pass
        .tasks(key)
        .iter()
        .filter(|other| other.job_iteration == task.job_iteration && !is_misassigned(other))
        .count() as u64;
    let retries = (rules.condition != RestartCondition::None || is_misassigned(task))
        && attempts <= retries_max
        && !is_excluded;
    if orphans::awaits_node(pass, key, task, retries) {
        return;
    }

    let cause = if !has_lost_node {
        StopCause::NoContainer
    } else if !retries && must_end_absence(pass) {
        StopCause::RunEnded
    } else {
        StopCause::NodeUnavailable
    };
    pass.shut_down(key, task.id, cause, retries);
    if !retries {
        return;
    }

    let is_delayed = ended_by_itself(task) && !rules.delay.is_zero();
    let delay_end = pass.planning.now.after(rules.delay);
    let stopping = stopping_predecessor(pass, key);
    let (_, failures) = inherited_history(pass, task);
    pass.create(key, |new| {
        new.job_iteration = task.job_iteration;
        if is_delayed {
            new.delay_start(delay_end);
        }
        if stopping.is_some() {
            new.wait_for(stopping);
        } else {
            new.inherit_predecessor(task);
        }
        new.failures = failures.into();
    });
}

/// A run waits for an absent task only until the next run is due, so that a dead node blocks no
/// schedule. A suspended schedule has no such bound, and does not wait.
fn must_end_absence(pass: &ServicePass<'_, '_>) -> bool {
    next_run_at(&pass.service()).is_none_or(|at| at <= pass.planning.now)
}

/// Whether the node gets a task of a global job. A node that reconnects after an election does.
fn takes_part(pass: &ServicePass<'_, '_>, key: SlotKey) -> bool {
    let SlotKey::Node(id) = key else { return false };
    if !matches!(eligibility(pass, key), NodeEligibility::Eligible | NodeEligibility::NotReady) {
        return false;
    }
    let Some(node) = pass.planning.node(Some(id)) else { return false };

    node.api.spec.availability == Availability::Active
        && !node.is_unresponsive()
        && !is_unregistered(node)
}

/// A global run chooses its nodes once, at its start.
fn unstarted_slots(
    pass: &ServicePass<'_, '_>,
    limits: RunLimits,
    attempts: &BTreeMap<SlotKey, Arc<Task>>,
) -> Vec<SlotKey> {
    if pass.is_global && attempts.is_empty() {
        return pass
            .planning
            .state
            .nodes()
            .map(|node| SlotKey::Node(node.id()))
            .filter(|key| takes_part(pass, *key))
            .collect();
    }

    let (concurrent, _) = run_size(&pass.service().current.spec);
    (1..=limits.completions)
        .map(SlotKey::Number)
        .filter(|key| concurrent > 0 && !attempts.contains_key(key))
        .collect()
}

/// Until this time the run causes no overlap and has no timeout, because it may have ended.
/// Returns `None` for a run that this leader has started.
fn grace_end(
    pass: &ServicePass<'_, '_>,
    schedule: &ScheduleState,
    number: u64,
) -> Option<Timestamp> {
    let leader_since = pass.planning.leader_since;
    let started_at = schedule.run(number)?.started_at;
    if started_at < leader_since { Some(leader_since.after(REPORT_GRACE)) } else { None }
}

/// A timeout that has passed without a leader, or in a forward step of the clock, begins again.
fn deadline(
    pass: &ServicePass<'_, '_>,
    schedule: &ScheduleState,
    number: u64,
) -> Option<Timestamp> {
    let timeout = schedule.active.get(&number)?.timeout;
    if timeout.is_zero() {
        return None;
    }

    let leader_since = pass.planning.leader_since;
    let regular = schedule.run(number)?.started_at.after(timeout);
    let end = if regular < leader_since { leader_since.after(timeout) } else { regular };
    Some(end).max(grace_end(pass, schedule, number))
}

/// Stops the tasks of the ended runs, and removes those of the runs that have left the history.
fn retire_tasks(pass: &mut ServicePass<'_, '_>, schedule: &ScheduleState) {
    for key in pass.all_slots() {
        for task in
            pass.tasks(key).iter().filter(|task| !schedule.active.contains_key(&run_of(task)))
        {
            if is_open(task) {
                pass.shut_down(key, task.id, StopCause::RunEnded, false);
            } else if schedule.run(run_of(task)).is_none() && !pass.is_full() {
                pass.remove(key, task, StopCause::RunEnded);
            }
        }
    }
}

/// Creates the tasks that the concurrency allows, and starts those whose wait is over.
fn start_tasks(pass: &mut ServicePass<'_, '_>, schedule: &ScheduleState) {
    let service = pass.service();
    let policy = SchedulePolicy::of(&service.current.spec);
    let concurrent = if pass.is_global { u64::MAX } else { run_size(&service.current.spec).0 };
    let stopping = if policy.overlap == Overlap::Allow {
        None
    } else {
        stopping_task_of_ended_run(pass, schedule)
    };
    let count_open = |pass: &ServicePass<'_, '_>, run| {
        last_attempts(pass, run).values().filter(|task| is_open(task)).count() as u64
    };

    for (&number, &limits) in &schedule.active {
        // After a change of the overlap more runs may be active than the quota covers.
        let open: u64 = schedule.active.keys().map(|run| count_open(pass, *run)).sum();
        let free_in_run = concurrent.saturating_sub(count_open(pass, number));
        let free_in_all_runs = concurrent.saturating_mul(policy.runs_max()).saturating_sub(open);
        let free = free_in_run.min(free_in_all_runs);

        let unstarted = unstarted_slots(pass, limits, &last_attempts(pass, number));
        for key in unstarted.into_iter().take(usize::try_from(free).unwrap_or(usize::MAX)) {
            pass.create(key, |task| {
                task.job_iteration = Some(iteration_of(number));
                task.wait_for(stopping);
            });
        }
    }

    for key in pass.all_slots() {
        let held_until = pass
            .tasks(key)
            .iter()
            .filter(|task| is_live(task))
            .filter_map(|task| task.predecessor_deadline())
            .max();
        match held_until {
            Some(until) if stopping.is_some() && pass.planning.now < until => {
                pass.recheck_at(until, key)
            }
            _ => handover::advance_slot(pass, key),
        }
    }
}

/// A new run waits for such a task in any slot.
fn stopping_task_of_ended_run(
    pass: &ServicePass<'_, '_>,
    schedule: &ScheduleState,
) -> Option<Predecessor> {
    let has_ended_run = |key: &SlotKey| {
        pass.tasks(*key)
            .iter()
            .any(|task| is_on_node(task) && !schedule.active.contains_key(&run_of(task)))
    };
    pass.all_slots()
        .into_iter()
        .filter(has_ended_run)
        .find_map(|key| stopping_predecessor(pass, key))
}
