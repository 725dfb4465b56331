//! Records the start and the end of runs, and bounds the history.

use std::sync::Arc;
use swarm_specs::service_status::job_size;
use swarm_state::{RunLimits, ScheduleState, Service, Task};
use swarm_types::{
    JobStatus, ServiceSpec, Timestamp, Version,
    schedule::{Overlap, Run, RunState, SchedulePolicy},
};

/// The history keeps this many entries of each final state, so good runs displace no failure. A run
/// keeps its containers for their logs.
const ENTRIES_PER_STATE_MAX: usize = 5;

/// Returns the number of the new run, or the reason why none may start.
pub(super) fn begin_run(
    schedule: &mut ScheduleState,
    spec: &ServiceSpec,
    scheduled_at: Option<Timestamp>,
    now: Timestamp,
) -> Result<u64, String> {
    if spec.mode.replicated_job.is_some() && run_size(spec).1 == 0 {
        return Err("the job is scaled to 0".to_owned());
    }

    let policy = SchedulePolicy::of(spec);
    let number = schedule.last_number + 1;
    let active: Vec<u64> = schedule.active.keys().copied().collect();
    if policy.overlap == Overlap::Replace {
        active.into_iter().for_each(|old| {
            end_run(schedule, old, RunState::Replaced, format!("run {number} has replaced it"), now)
        });
    } else if active.len() as u64 >= policy.runs_max() {
        return Err(match active[..] {
            [only] => format!("run {only} has not ended"),
            _ => format!("{} runs have not ended", active.len()),
        });
    }

    schedule.last_number = number;
    schedule
        .active
        .insert(number, RunLimits { completions: run_size(spec).1, timeout: policy.timeout });
    schedule.runs.push(Run {
        number: Some(number),
        scheduled_at,
        started_at: now,
        ..Run::default()
    });
    Ok(number)
}

/// Returns the concurrency and the completions of a replicated job. Either both are zero, or
/// neither.
pub(crate) fn run_size(spec: &ServiceSpec) -> (u64, u64) {
    match spec.mode.replicated_job.as_ref().map(job_size) {
        Some((concurrent, total)) if concurrent > 0 => (concurrent.min(total), total),
        _ => (0, 0),
    }
}

pub(crate) fn end_run(
    schedule: &mut ScheduleState,
    number: u64,
    state: RunState,
    message: String,
    now: Timestamp,
) {
    // A slow run may be older than all others, and a client may wait for its verdict. It therefore
    // survives its own end.
    make_room(schedule, state);
    schedule.active.remove(&number);

    *schedule.totals.entry(state).or_default() += 1;
    if state == RunState::Succeeded {
        schedule.last_success_at = Some(now);
    }

    if let Some(run) = schedule.runs.iter_mut().find(|run| run.number == Some(number)) {
        *run = Run { state, message, ended_at: Some(now), ..*run };
    }
}

/// Records `count` occurrences from `first` on. They join the newest entry if that has the same
/// reason.
pub(super) fn record_skipped(
    schedule: &mut ScheduleState,
    first: Timestamp,
    count: u64,
    message: String,
    now: Timestamp,
) {
    let state = RunState::Skipped;
    *schedule.totals.entry(state).or_default() += count;

    if let Some(last) = schedule.runs.last_mut()
        && last.state == state
        && last.message == message
    {
        last.skipped += count;
        last.ended_at = Some(now);
        return;
    }

    make_room(schedule, state);
    schedule.runs.push(Run {
        number: None,
        state,
        scheduled_at: Some(first),
        started_at: now,
        ended_at: Some(now),
        message,
        skipped: count,
    });
}

fn make_room(schedule: &mut ScheduleState, state: RunState) {
    let same: Vec<usize> =
        (0..schedule.runs.len()).filter(|index| schedule.runs[*index].state == state).collect();
    if same.len() >= ENTRIES_PER_STATE_MAX {
        schedule.runs.remove(same[0]);
    }
}

/// Also shows the newest run as Docker's `JobStatus`.
pub(crate) fn store_schedule(service: &mut Service, schedule: ScheduleState) {
    let last_execution =
        schedule.run(schedule.last_number).map(|run| run.started_at).unwrap_or_default();
    service.job =
        Some(JobStatus { job_iteration: iteration_of(schedule.last_number), last_execution });
    service.schedule = Some(Arc::new(schedule));
}

/// The first run has the iteration of the new job, because the docker CLI waits for that iteration.
pub(crate) fn iteration_of(run: u64) -> Version {
    Version { index: run.saturating_sub(1) }
}

pub(crate) fn run_of(task: &Task) -> u64 {
    task.job_iteration.map_or(0, |iteration| iteration.index + 1)
}
