//! Applies the commands of clients to a schedule: a new spec, a run by hand, suspending and
//! resuming.

use super::{
    occurrences::count_from,
    runs::{begin_run, end_run, store_schedule},
};
use std::sync::Arc;
use swarm_state::{Change, Object, ScheduleState, Service};
use swarm_types::{
    ServiceSpec, Timestamp,
    schedule::{RunState, SCHEDULE_LABEL, SchedulePolicy, is_scheduled, timezone_of},
};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RunError {
    #[error("service {0} has no schedule")]
    NoSchedule(String),
    #[error("cannot start a run of {service}: {reason}")]
    Blocked { service: String, reason: String },
    #[error("the label swarm.schedule.suspended suspends {0}: remove the label first")]
    SuspendedByLabel(String),
}

/// Whether the service is a job without a schedule, which a change of its spec runs again.
#[must_use]
pub fn runs_on_update(service: &Service) -> bool {
    service.job.is_some() && !is_scheduled(&service.current.spec)
}

/// Adapts the schedule of a service whose spec has replaced `old`.
///
/// The update that removes the label keeps the schedule's state, so that it starts no run either.
/// The next update of the idle job drops it.
pub(crate) fn follow_spec(service: &mut Service, old: Option<&ServiceSpec>, now: Timestamp) {
    let spec = &service.current.spec;
    let mut schedule = match service.schedule.take() {
        Some(stored)
            if is_scheduled(spec) || old.is_some_and(is_scheduled) || !stored.active.is_empty() =>
        {
            Arc::unwrap_or_clone(stored)
        }
        None if is_scheduled(spec) => adopt_iteration(service, old, now),
        _ => return,
    };

    if old.map(timing_of) != Some(timing_of(spec)) {
        count_from(&mut schedule, now);
    }
    store_schedule(service, schedule);
}

/// The current iteration of an ordinary job becomes a run, so that its tasks continue.
fn adopt_iteration(service: &Service, old: Option<&ServiceSpec>, now: Timestamp) -> ScheduleState {
    let mut schedule = ScheduleState::default();
    if let (Some(job), Some(old)) = (service.job, old) {
        schedule.last_number = job.job_iteration.index;
        // A job that is scaled to zero has no tasks to adopt.
        schedule.last_number =
            begin_run(&mut schedule, old, None, now).unwrap_or(job.job_iteration.index + 1);
    }
    schedule
}

fn timing_of(spec: &ServiceSpec) -> (Option<&String>, &str, bool) {
    (spec.labels.get(SCHEDULE_LABEL), timezone_of(spec), SchedulePolicy::of(spec).is_suspended)
}

/// Starts a run, also of a suspended job, and returns its number. The planner then creates its
/// tasks.
pub fn run_job(service: &Service, now: Timestamp) -> Result<(u64, Change), RunError> {
    let spec = &service.current.spec;
    let mut schedule = require_schedule(service)?;
    let number = begin_run(&mut schedule, spec, None, now)
        .map_err(|reason| RunError::Blocked { service: spec.name.clone(), reason })?;
    Ok((number, to_change(service, schedule, now)))
}

/// Suspends or resumes the schedule. Active runs continue.
pub fn suspend_job(service: &Service, suspends: bool, now: Timestamp) -> Result<Change, RunError> {
    let spec = &service.current.spec;
    let mut schedule = require_schedule(service)?;
    if !suspends && SchedulePolicy::of(spec).is_suspended {
        return Err(RunError::SuspendedByLabel(spec.name.clone()));
    }

    if schedule.is_suspended && !suspends {
        count_from(&mut schedule, now);
    }
    schedule.is_suspended = suspends;
    Ok(to_change(service, schedule, now))
}

/// Suspends the schedule, and fails its active runs for `reason`. Returns `None` for a service
/// without a schedule.
#[must_use]
pub fn stop_schedule(service: &Service, reason: &str, now: Timestamp) -> Option<Change> {
    let stored = service.schedule.as_deref()?;
    let mut schedule = ScheduleState { is_suspended: true, ..stored.clone() };
    stored.active.keys().for_each(|number| {
        end_run(&mut schedule, *number, RunState::Failed, reason.to_owned(), now)
    });
    Some(to_change(service, schedule, now))
}

fn require_schedule(service: &Service) -> Result<ScheduleState, RunError> {
    service
        .schedule
        .as_deref()
        .cloned()
        .ok_or_else(|| RunError::NoSchedule(service.current.spec.name.clone()))
}

fn to_change(service: &Service, schedule: ScheduleState, now: Timestamp) -> Change {
    let mut service = Service { updated_at: now, ..service.clone() };
    store_schedule(&mut service, schedule);
    Change::update(Object::Service(Arc::new(service)))
}
