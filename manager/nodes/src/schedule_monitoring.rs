//! Derives the events and the metrics of jobs on a schedule.

use swarm_metrics::{Exposition, LabelSet};
use swarm_planner::cron::{is_suspended, next_run_at};
use swarm_state::{ScheduleState, Service, State};
use swarm_types::{
    Timestamp,
    access::stack_of,
    schedule::{Run, RunState},
};

/// The action and the attributes of an event.
type ScheduleEvent = (&'static str, Vec<(String, String)>);

pub(crate) fn schedule_events(old: &Service, new: &Service) -> Vec<ScheduleEvent> {
    let (Some(before), Some(after)) = (&old.schedule, &new.schedule) else {
        return Vec::new();
    };

    let mut events = Vec::new();
    for run in after.runs.iter().filter(|run| !before.runs.contains(run)) {
        match run.number {
            None => events.push(("run_skip", describe_run(run))),
            Some(number) => {
                if number > before.last_number {
                    events.push(("run_start", describe_run(run)));
                }
                if run.ended_at.is_some() {
                    events.push(("run_end", describe_run(run)));
                }
            }
        }
    }

    let suspends = is_suspended(after, &new.current.spec);
    if suspends != is_suspended(before, &old.current.spec) {
        events.push((if suspends { "suspend" } else { "resume" }, Vec::new()));
    }
    events
}

fn describe_run(run: &Run) -> Vec<(String, String)> {
    let skipped = if run.skipped > 0 { Some(run.skipped.to_string()) } else { None };
    let message = if run.message.is_empty() { None } else { Some(run.message.clone()) };

    let attributes = [
        ("run", run.number.map(|number| number.to_string())),
        ("state", Some(run.state.to_string())),
        ("scheduled", run.scheduled_at.map(|at| at.to_string())),
        ("skipped", skipped),
        ("message", message),
    ];
    attributes.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}

pub fn add_schedule_metrics(out: &mut Exposition, state: &State) {
    let jobs: Vec<_> = state
        .services()
        .filter_map(|service| Some((service, service.schedule.as_ref()?)))
        .collect();

    let mut add_gauge = |name, help, value: fn(&Service, &ScheduleState) -> u64| {
        out.add_gauges(
            name,
            help,
            jobs.iter()
                .map(|(service, schedule)| (labels_of(service, None), value(service, schedule))),
        );
    };
    add_gauge(
        "job_last_success_timestamp_seconds",
        "The Unix time at which a run last succeeded, or zero",
        |_, schedule| unix_seconds(schedule.last_success_at),
    );
    add_gauge(
        "job_next_run_timestamp_seconds",
        "The Unix time of the next run, or zero while the job is suspended",
        |service, _| unix_seconds(next_run_at(service)),
    );
    add_gauge(
        "job_last_run_failed",
        "Whether the last run has failed or timed out",
        |_, schedule| schedule.last_verdict().is_some_and(|run| run.state.is_failure()).into(),
    );
    add_gauge("job_active_runs", "Runs of a job that have not ended", |_, schedule| {
        schedule.active.len() as u64
    });

    let totals = jobs.iter().flat_map(|(service, schedule)| {
        let ended = RunState::ALL.iter().filter(|state| **state != RunState::Running);
        ended.map(|state| {
            (
                labels_of(service, Some(*state)),
                schedule.totals.get(state).copied().unwrap_or_default(),
            )
        })
    });
    out.add_counters("job_runs", "Runs of a job that have ended or were skipped", totals);
}

fn labels_of(service: &Service, state: Option<RunState>) -> LabelSet {
    let spec = &service.current.spec;
    let mut labels =
        vec![("stack", stack_of(&spec.labels).unwrap_or_default()), ("service", &spec.name)];
    labels.extend(state.map(|state| ("state", state.as_str())));
    LabelSet::new(&labels)
}

fn unix_seconds(time: Option<Timestamp>) -> u64 {
    time.map_or(0, |at| at.since(Timestamp::default()).as_secs())
}
