//! Moves the cursor of a schedule with the leader's clock, and turns each due occurrence into a run
//! or into a record of why it has none.

use super::runs::{begin_run, record_skipped};
use std::time::Duration;
use swarm_specs::calendar::Calendar;
use swarm_specs::defaults::SKEW_MAX;
use swarm_state::ScheduleState;
use swarm_types::{ServiceSpec, Timestamp, schedule::SchedulePolicy};

/// An occurrence up to this age is in time, so that an election skips none.
const CATCH_UP_MIN: Duration = Duration::from_secs(60);
/// One pass counts no more missed occurrences. It skips the others uncounted.
const MISSED_COUNT_MAX: usize = 1000;
/// Each outage or forward step of the clock begins a series. The oldest series beyond this number
/// is forgotten.
const SERIES_MAX: usize = 16;

#[must_use]
pub fn is_suspended(schedule: &ScheduleState, spec: &ServiceSpec) -> bool {
    schedule.is_suspended || SchedulePolicy::of(spec).is_suspended
}

/// Handles the occurrences up to `now`, of which only the newest may start a run. Returns the next
/// occurrence. `admit` may refuse that run.
pub(crate) fn handle_due(
    schedule: &mut ScheduleState,
    spec: &ServiceSpec,
    now: Timestamp,
    admit: impl FnOnce() -> Result<(), String>,
) -> Option<Timestamp> {
    let calendar = Calendar::of(spec)?;
    if is_suspended(schedule, spec) {
        return None;
    }

    let first = calendar.first_after(schedule.cursor)?;
    if now < first {
        return Some(first);
    }

    let newest = calendar.last_until(now).map_or(first, |newest| newest.max(first));
    let is_late = now.since(newest) > SchedulePolicy::of(spec).catch_up.max(CATCH_UP_MIN);
    let older = std::iter::successors(Some(first), |at| calendar.first_after(*at))
        .take_while(|at| *at < newest);
    let missed = older.take(MISSED_COUNT_MAX).count() + usize::from(is_late);
    if missed > 0 {
        record_skipped(
            schedule,
            first,
            missed as u64,
            "no leader was ready in time, or the clock went forward".to_owned(),
            now,
        );
    }

    schedule.cursor = now;
    if !is_late
        && let Err(reason) = mark_handled(schedule, &calendar, newest)
            .and_then(|()| admit())
            .and_then(|()| begin_run(schedule, spec, Some(newest), now))
    {
        record_skipped(schedule, newest, 1, reason, now);
    }

    calendar.first_after(now)
}

fn mark_handled(
    schedule: &mut ScheduleState,
    calendar: &Calendar,
    occurrence: Timestamp,
) -> Result<(), String> {
    if let Some(series) = schedule.handled.iter().find(|series| series.contains(&occurrence)) {
        return Err(format!(
            "the times until {} were already due before the clock went back",
            series.end()
        ));
    }

    let continued =
        schedule.handled.pop_if(|series| calendar.first_after(*series.end()) == Some(occurrence));
    schedule.handled.push(continued.map_or(occurrence, |series| *series.start())..=occurrence);
    schedule.handled.drain(..schedule.handled.len().saturating_sub(SERIES_MAX));
    Ok(())
}

/// Corrects the times that a faster clock has written. They would silence the job, its timeouts and
/// its alerts.
pub(crate) fn follow_clock_back(schedule: &mut ScheduleState, now: Timestamp) {
    let is_ahead = |at: Timestamp| at.since(now) > SKEW_MAX;
    if is_ahead(schedule.cursor) {
        let message = format!(
            "the clock went back from {}; the schedule continues from the new time",
            schedule.cursor
        );
        record_skipped(schedule, now, 0, message, now);
        schedule.cursor = now;
    }

    let starts = schedule
        .runs
        .iter_mut()
        .filter(|run| run.ended_at.is_none())
        .map(|run| &mut run.started_at);
    starts
        .chain(&mut schedule.last_success_at)
        .filter(|at| is_ahead(**at))
        .for_each(|at| *at = now);
}

/// Drops the occurrences up to `now`, and releases those that a wrong clock has handled in advance.
pub(super) fn count_from(schedule: &mut ScheduleState, now: Timestamp) {
    schedule.cursor = schedule.cursor.max(now);
    schedule.handled.retain(|series| series.end().since(now) <= SKEW_MAX);
}
