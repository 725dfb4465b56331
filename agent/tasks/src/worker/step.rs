//! Decides the next action for one task from its record, its goal and its observed container.
//! Performs no I/O.

use super::{
    kept_health::judge_check,
    record::{TaskRecord, Transition},
    restart::{RestartInput, RestartStep, plan_restart},
};
use crate::executor::{Container, ExitStatus, Health, Phase, RunningStatus, StopOrigin, TaskError};
use swarm_types::{CauseKind, CheckState, TaskState, TaskStatus};

/// The desired state of a task, reduced to the cases that a node distinguishes. It only goes
/// forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TaskGoal {
    /// The container is created but not started.
    Ready,
    Running,
    /// The container stays for its logs.
    Stopped,
    /// The task has left the assignment.
    Removed,
}

impl TaskGoal {
    pub(crate) fn from_desired(desired: TaskState) -> Self {
        match desired {
            TaskState::New
            | TaskState::Pending
            | TaskState::Assigned
            | TaskState::Accepted
            | TaskState::Preparing
            | TaskState::Ready => Self::Ready,
            // The tasks of a job run until they complete on their own.
            TaskState::Starting | TaskState::Running | TaskState::Complete => Self::Running,
            // A task with the desired state `Remove` leaves the assignment only after the node has
            // reported its stop.
            TaskState::Shutdown
            | TaskState::Failed
            | TaskState::Rejected
            | TaskState::Remove
            | TaskState::Orphaned => Self::Stopped,
        }
    }
}

/// The last known state of a task's container.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Observation {
    /// The actor has not inspected the container yet.
    Unknown,
    /// The container may have changed since the last inspection.
    Stale,
    /// The managers have no report of the task, so it probably has no container. That suffices for
    /// `create`, which adopts an existing one. It never ends a task: the container may have started
    /// before a crash that lost both the record and the report.
    PresumedMissing,
    Missing,
    Present(Container),
}

impl Observation {
    pub(crate) fn container(&self) -> Option<&Container> {
        match self {
            Self::Present(container) => Some(container),
            Self::Unknown | Self::Stale | Self::PresumedMissing | Self::Missing => None,
        }
    }

    pub(crate) fn running(&self) -> Option<&RunningStatus> {
        match &self.container()?.phase {
            Phase::Running(running) => Some(running),
            Phase::Created | Phase::Exited(_) => None,
        }
    }

    pub(crate) fn exit(&self) -> Option<&ExitStatus> {
        self.container()?.exit()
    }
}

#[derive(Debug, Clone)]
pub(crate) struct StepInput<'a> {
    pub(crate) goal: TaskGoal,
    pub observed: &'a Observation,
    /// Comes from the container's `die` event.
    pub(crate) reported_exit_code: Option<i64>,
    pub(crate) image_ready: bool,
    /// A move has yet to bring a volume, which the creation of the container would create empty.
    pub(crate) awaits_volumes: bool,
    /// A container that must stop first may still run.
    pub(crate) start_blocked: bool,
    /// A manager has sent this process an assignment, so a failed task can be replaced.
    pub(crate) has_assignment: bool,
    pub(crate) is_job: bool,
    pub(crate) keeps_unhealthy: bool,
    /// The task has ended, and its successor waits on this node for the restart delay.
    pub(crate) is_tolerated: bool,
    /// `None` without a permit.
    pub restart: Option<RestartInput<'a>>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Action {
    Transition(Transition),
    /// Records the failed health check before the container is stopped.
    MarkUnhealthy,
    /// Reports a change in the health of a kept task.
    ReportCheck(Option<CheckState>),
    Inspect,
    EnsureImage,
    Create,
    Start,
    Restart(RestartStep),
    Stop,
    Remove,
    Wait,
    /// Deletes the task's record and ends its actor.
    Forget,
}

/// States only go forward. A container is created only for a desired task that has never run. Only
/// [`plan_restart`] starts it a second time.
pub(crate) fn step(record: &TaskRecord, input: &StepInput<'_>) -> Action {
    if *input.observed == Observation::Stale {
        return Action::Inspect;
    }
    if input.goal == TaskGoal::Removed {
        return stop_if_running(input.observed, Action::Remove, Action::Forget);
    }

    if record.status.state.is_terminal() {
        return match input.observed {
            // Avoids an inspection of every historic task at each agent start. The first list of
            // containers wakes the actor if this one runs.
            Observation::Unknown => Action::Wait,
            observed if must_stay_stopped(record, input.is_tolerated) => {
                stop_if_running(observed, Action::Wait, Action::Wait)
            }
            _ => Action::Wait,
        };
    }

    if input.goal == TaskGoal::Stopped {
        let shutdown = Action::Transition(Transition::to(TaskState::Shutdown, "shutdown"));
        return stop_if_running(input.observed, shutdown.clone(), shutdown);
    }

    if let Some(report) = plan_check_report(record, input) {
        return report;
    }

    match record.status.state {
        TaskState::Accepted => {
            Action::Transition(Transition::to(TaskState::Preparing, "preparing"))
        }
        TaskState::Preparing | TaskState::Ready => prepare(record, input),
        TaskState::Starting => start(record, input),
        TaskState::Running if record.status.is_restarting() => start(record, input),
        TaskState::Running => keep_running(record, input),
        _ => Action::Transition(Transition::to(TaskState::Accepted, "accepted")),
    }
}

/// The report precedes the state `running`, so that the task never seems healthy by mistake.
fn plan_check_report(record: &TaskRecord, input: &StepInput<'_>) -> Option<Action> {
    let status = &record.status;
    let running = input.observed.running()?;
    // A task that has lost the label still reports its recovery.
    let is_followed = input.keeps_unhealthy || status.check.is_some();
    if !is_followed || status.state < TaskState::Starting {
        return None;
    }

    let check = judge_check(status.check, running.health, is_new_process(status, running));
    if check == status.check { None } else { Some(Action::ReportCheck(check)) }
}

/// Whether the status has yet to say that this process runs.
pub(super) fn is_new_process(status: &TaskStatus, running: &RunningStatus) -> bool {
    let reported_pid = status.container_status.as_ref().map(|container| container.pid);
    status.state == TaskState::Starting
        || status.is_restarting()
        || reported_pid != Some(running.pid)
}

/// The container of a task that has ended is stopped. The one exception serves backup tools, which
/// stop a container and start it again: it may run while its successor waits on this node.
pub(crate) fn must_stay_stopped(record: &TaskRecord, is_tolerated: bool) -> bool {
    record.status.state.is_terminal() && !is_tolerated
}

/// Stops a running container. Otherwise returns `stopped`, or `missing` if there is no container.
fn stop_if_running(observed: &Observation, stopped: Action, missing: Action) -> Action {
    match observed {
        Observation::Unknown | Observation::Stale | Observation::PresumedMissing => Action::Inspect,
        Observation::Missing => missing,
        Observation::Present(container) => match container.phase {
            Phase::Running(_) => Action::Stop,
            Phase::Created | Phase::Exited(_) => stopped,
        },
    }
}

fn prepare(record: &TaskRecord, input: &StepInput<'_>) -> Action {
    match input.observed {
        Observation::Unknown | Observation::Stale => Action::Inspect,
        Observation::PresumedMissing | Observation::Missing => prepare_container(record, input),
        Observation::Present(container) => match &container.phase {
            Phase::Created if record.status.state < TaskState::Ready => {
                Action::Transition(Transition::to(TaskState::Ready, "prepared"))
            }
            Phase::Created if input.goal == TaskGoal::Ready || input.start_blocked => Action::Wait,
            // A container that has already run was started by this agent before it lost its record.
            Phase::Created | Phase::Running(_) | Phase::Exited(_) => {
                Action::Transition(Transition::to(TaskState::Starting, "starting"))
            }
        },
    }
}

fn prepare_container(record: &TaskRecord, input: &StepInput<'_>) -> Action {
    if !input.image_ready {
        Action::EnsureImage
    } else if !input.awaits_volumes {
        Action::Create
    } else if record.status.state < TaskState::Ready {
        Action::Transition(Transition::to(TaskState::Ready, "waiting for its volumes"))
    } else {
        Action::Wait
    }
}

fn start(record: &TaskRecord, input: &StepInput<'_>) -> Action {
    match input.observed {
        Observation::Unknown | Observation::Stale | Observation::PresumedMissing => Action::Inspect,
        Observation::Missing => Action::Transition(after_loss(record, input)),
        Observation::Present(container) => match &container.phase {
            Phase::Created if input.start_blocked => Action::Wait,
            Phase::Created => Action::Start,
            Phase::Exited(exit) => {
                plan_restart(record, exit, after_exit(record, exit, input), input)
            }
            Phase::Running(running) => match starting_health(record, running) {
                Health::Unchecked | Health::Healthy if !record.unhealthy => {
                    Action::Transition(Transition::started())
                }
                Health::Starting | Health::Unhealthy
                    if input.keeps_unhealthy && !record.unhealthy =>
                {
                    Action::Transition(Transition::started())
                }
                Health::Starting if !record.unhealthy => match &record.status.container_status {
                    // A deployment reads from the pid that the container has started.
                    Some(reported) if reported.pid != running.pid => {
                        Action::Transition(Transition::to(record.status.state, "starting"))
                    }
                    _ => Action::Wait,
                },
                _ => stop_unhealthy(record),
            },
        },
    }
}

/// The first start on new data has not failed before its timeout, whatever its check says. The
/// reconciler repeats the inspection of a starting task with each list of the containers.
fn starting_health(record: &TaskRecord, running: &RunningStatus) -> Health {
    let is_first_start = running.first_start_timeout.is_some()
        && record.status.state == TaskState::Starting
        && record.status.restart_count() == 0;

    match running.health {
        Health::Unhealthy if is_first_start => Health::Starting,
        health => health,
    }
}

fn keep_running(record: &TaskRecord, input: &StepInput<'_>) -> Action {
    match input.observed {
        Observation::Unknown | Observation::Stale | Observation::PresumedMissing => Action::Inspect,
        Observation::Missing => Action::Transition(after_loss(record, input)),
        Observation::Present(container) => match &container.phase {
            // This is not the container that ran, and a task never runs twice.
            Phase::Created => Action::Transition(after_loss(record, input)),
            Phase::Exited(exit) => {
                plan_restart(record, exit, after_exit(record, exit, input), input)
            }
            Phase::Running(running) if is_fatal(running.health, input) || record.unhealthy => {
                stop_unhealthy(record)
            }
            Phase::Running(running)
                if running.health.has_stale_socket() && input.has_assignment =>
            {
                Action::MarkUnhealthy
            }
            Phase::Running(running) => {
                let reported = record.status.container_status.as_ref();
                let unchanged = reported.is_some_and(|status| {
                    status.pid == running.pid
                        && status.has_image_volume == container.has_image_volume
                }) && !record.status.has_exited()
                    && record.status.port_status.ports == running.ports;
                if unchanged {
                    Action::Wait
                } else {
                    // Another client restarted the container, or the slot took over its volume.
                    Action::Transition(Transition::started())
                }
            }
        },
    }
}

fn is_fatal(health: Health, input: &StepInput<'_>) -> bool {
    health == Health::MissingFiles || health.fails_check() && !input.keeps_unhealthy
}

fn stop_unhealthy(record: &TaskRecord) -> Action {
    if record.unhealthy { Action::Stop } else { Action::MarkUnhealthy }
}

/// A task completes only if its program has ended by itself. There is one exception, as in Docker:
/// the task of a service also completes after `docker stop`. The texts for other codes than 0 are
/// Docker's.
fn after_exit(record: &TaskRecord, exit: &ExitStatus, input: &StepInput<'_>) -> Transition {
    let cause = match unhealthy_cause(record) {
        None if !exit.error.is_empty() => Some(TaskError::of_refusal(exit.error.clone())),
        unhealthy => unhealthy,
    };

    match (exit.exit_code, cause) {
        (0, None) => match exit.stopped_by {
            Some(StopOrigin::Engine) => {
                ran_and_failed(TaskError::other("the engine stopped the container".to_owned()))
            }
            Some(StopOrigin::Client) if input.is_job => {
                ran_and_failed(TaskError::other("another client stopped the container".to_owned()))
            }
            Some(StopOrigin::Client) | None => Transition::to(TaskState::Complete, "finished"),
        },
        (0, Some(cause)) => ran_and_failed(cause),
        (code, cause) => ran_and_failed(exit_error(code, cause)),
    }
}

/// Fails a task whose container no longer exists.
fn after_loss(record: &TaskRecord, input: &StepInput<'_>) -> Transition {
    match input.reported_exit_code {
        Some(code) if code != 0 => failed(exit_error(code, unhealthy_cause(record))),
        _ => failed(TaskError::other(format!("No such container: {}", record.name))),
    }
}

/// Returns why the agent has stopped the container as unhealthy, if it has.
fn unhealthy_cause(record: &TaskRecord) -> Option<TaskError> {
    if !record.unhealthy {
        return None;
    }

    let (kind, text) = if record.stale_socket {
        (CauseKind::Other, "the agent restarted and replaced the socket that the container mounts")
    } else {
        (CauseKind::Unhealthy, "dockerexec: unhealthy container")
    };
    Some(TaskError { kind, text: text.to_owned() })
}

fn exit_error(code: i64, cause: Option<TaskError>) -> TaskError {
    let exit = format!("task: non-zero exit ({code})");
    let Some(cause) = cause else {
        return TaskError { kind: CauseKind::Exit { code, detail: String::new() }, text: exit };
    };

    let text = format!("{exit}: {}", cause.text);
    let kind = match cause.kind {
        // The code only tells how the program took the stop.
        CauseKind::Unhealthy => CauseKind::Unhealthy,
        _ => CauseKind::Exit { code, detail: cause.text },
    };
    TaskError { kind, text }
}

/// The container did start, even if it exited before the first inspection.
fn ran_and_failed(error: TaskError) -> Transition {
    Transition { message: Some("started"), ..failed(error) }
}

fn failed(error: TaskError) -> Transition {
    Transition { state: TaskState::Failed, message: None, error: Some(error) }
}

/// Rejects a task that has not reached `Starting`, and fails any other.
pub(crate) fn after_fatal_error(
    record: &TaskRecord,
    message: Option<&'static str>,
    error: TaskError,
) -> Transition {
    let state = if record.status.state < TaskState::Starting {
        TaskState::Rejected
    } else {
        TaskState::Failed
    };
    Transition { state, message, error: Some(error) }
}

#[cfg(test)]
mod tests;
