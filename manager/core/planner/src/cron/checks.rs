//! Rejects the specs whose schedule cannot work.

use swarm_specs::calendar::{Calendar, CalendarError};
use swarm_specs::service_status::job_size;
use swarm_state::Service;
use swarm_types::{
    ServiceSpec, Timestamp,
    schedule::{SCHEDULE_LABEL, SCHEDULE_LABELS, is_scheduled, timezone_of},
};

/// One pass starts or stops all tasks of a run.
const COMPLETIONS_MAX: u64 = 1000;
/// The history keeps each attempt of a run.
const RETRIES_MAX: u64 = 20;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    #[error(transparent)]
    Calendar(#[from] CalendarError),
    #[error("the schedule {0:?} never occurs")]
    Never(String),
    #[error("a schedule needs the mode replicated-job or global-job")]
    Mode,
    #[error("the label {0} needs the label swarm.schedule")]
    NoSchedule(&'static str),
    #[error(
        "a job on a schedule has at most {COMPLETIONS_MAX} completions and {RETRIES_MAX} restart \
         attempts"
    )]
    Size,
}

/// Accepts the labels that `existing` already has, so that every stored service can be scaled.
pub fn check_schedule_spec(
    spec: &ServiceSpec,
    existing: Option<&Service>,
    now: Timestamp,
) -> Result<(), ScheduleError> {
    let completions = spec.mode.replicated_job.as_ref().map(|job| job_size(job).1);
    let retries = spec.task_template.restart_policy.as_ref().and_then(|policy| policy.max_attempts);
    if is_scheduled(spec) && (completions > Some(COMPLETIONS_MAX) || retries > Some(RETRIES_MAX)) {
        return Err(ScheduleError::Size);
    }

    let keeps_labels = existing.is_some_and(|old| {
        SCHEDULE_LABELS
            .iter()
            .all(|name| old.current.spec.labels.get(*name) == spec.labels.get(*name))
    });
    if keeps_labels {
        return Ok(());
    }

    let Some(expression) = spec.labels.get(SCHEDULE_LABEL) else {
        let stray = SCHEDULE_LABELS.into_iter().find(|name| spec.labels.contains_key(*name));
        return stray.map_or(Ok(()), |name| Err(ScheduleError::NoSchedule(name)));
    };
    if !is_scheduled(spec) {
        return Err(ScheduleError::Mode);
    }

    let calendar = Calendar::parse(expression, timezone_of(spec))?;
    if calendar.recurs() && calendar.first_after(now).is_some() {
        Ok(())
    } else {
        Err(ScheduleError::Never(expression.clone()))
    }
}
