//! Describes a schedule and its runs for clients.

use super::{occurrences::is_suspended, runs::run_of};
use swarm_specs::calendar::Calendar;
use swarm_state::{Service, State, Task};
use swarm_types::{
    TaskState, Timestamp,
    schedule::{Run, RunStatus, RunTask, SCHEDULE_LABEL, ScheduleStatus, timezone_of},
};

/// Returns `None` for a service without a schedule. The errors of the tasks are not redacted.
#[must_use]
pub fn schedule_status(state: &State, service: &Service) -> Option<ScheduleStatus> {
    let schedule = service.schedule.as_ref()?;
    let spec = &service.current.spec;

    let mut tasks: Vec<_> = state.tasks_of_service(service.id).collect();
    tasks.sort_by_key(|task| (task.created_at, task.slot, task.id));
    let describe_run = |run: &Run| {
        let own = tasks.iter().filter(|task| run.number == Some(run_of(task)));
        RunStatus { run: run.clone(), tasks: own.map(|task| describe_task(task)).collect() }
    };

    Some(ScheduleStatus {
        schedule: spec.labels.get(SCHEDULE_LABEL).cloned().unwrap_or_default(),
        timezone: timezone_of(spec).to_owned(),
        suspended: is_suspended(schedule, spec),
        next_run_at: next_run_at(service),
        last_success_at: schedule.last_success_at,
        runs: schedule.runs.iter().rev().map(describe_run).collect(),
    })
}

/// Returns the first occurrence that the leader has not handled, unless the job is suspended.
#[must_use]
pub fn next_run_at(service: &Service) -> Option<Timestamp> {
    let spec = &service.current.spec;
    let schedule = service.schedule.as_ref().filter(|schedule| !is_suspended(schedule, spec))?;
    Calendar::of(spec)?.first_after(schedule.cursor)
}

fn describe_task(task: &Task) -> RunTask {
    let status = &task.status;
    // A container that has not started or not ended also has the code zero.
    let exit_code = status.container_status.as_ref().map(|container| container.exit_code);
    let exit_code = exit_code.filter(|code| *code != 0 || status.state == TaskState::Complete);

    RunTask {
        id: task.id,
        node_id: task.node_id,
        state: status.state,
        exit_code,
        error: status.err.clone(),
    }
}
