//! What to do next for one task. A pure function of what is recorded, wanted and seen; the actor performs it.

use super::record::{TaskRecord, Transition};
use crate::executor::{Container, Health, Phase};
use swarm_types::TaskState;

/// What the managers want of a task. Only grows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TaskGoal {
    /// Made, not started.
    Ready,
    /// Running.
    Running,
    /// Stopped; its container stays for its logs.
    Stopped,
    /// Stopped, removed and forgotten.
    Removed,
}

impl TaskGoal {
    /// What a desired state of the managers asks of a node.
    pub(crate) fn from_desired(desired: TaskState) -> Self {
        match desired {
            TaskState::New | TaskState::Pending | TaskState::Assigned | TaskState::Accepted | TaskState::Preparing | TaskState::Ready => {
                Self::Ready
            }
            // Complete is what a job's tasks are to reach by themselves.
            TaskState::Starting | TaskState::Running | TaskState::Complete => Self::Running,
            // A task to be removed is stopped and reported; it leaves the assignment when the managers have heard of it.
            TaskState::Shutdown | TaskState::Failed | TaskState::Rejected | TaskState::Remove | TaskState::Orphaned => Self::Stopped,
        }
    }
}

/// What is known of a task's container.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Observation {
    /// Nobody has looked yet; there may be one.
    Unknown,
    /// It may have changed since it was looked at.
    Stale,
    /// There is none.
    Missing,
    /// There was one, as its last inspection showed it.
    Present(Container),
}

impl Observation {
    /// The container, if one was seen.
    pub(crate) fn container(&self) -> Option<&Container> {
        match self {
            Self::Present(container) => Some(container),
            Self::Unknown | Self::Stale | Self::Missing => None,
        }
    }
}

/// All that a step depends on besides the record.
#[derive(Debug, Clone)]
pub(crate) struct StepInput<'a> {
    pub(crate) goal: TaskGoal,
    pub(crate) observed: &'a Observation,
    /// Exit code that an event told of the container's end.
    pub(crate) reported_exit_code: Option<i64>,
    /// The image has been made sure of.
    pub(crate) image_ready: bool,
    /// A task that is being stopped still holds one of this task's host ports.
    pub(crate) port_held: bool,
}

/// What to do next.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Action {
    /// Change the status.
    Transition(Transition),
    /// Note that the container is ended for its health.
    MarkUnhealthy,
    /// Ask the engine for the container's condition.
    Inspect,
    /// Make sure of the image.
    EnsureImage,
    /// Make the container.
    Create,
    /// Start the container.
    Start,
    /// Stop the container.
    Stop,
    /// Remove the container.
    Remove,
    /// Nothing, until something changes.
    Wait,
    /// Nothing, ever again: the task leaves no trace.
    Forget,
}

/// What to do next for a task.
///
/// States only go forward, a container is created or started only for a task that is wanted and has never run, and a
/// container of a task that is over is stopped whoever started it.
pub(crate) fn step(record: &TaskRecord, input: &StepInput<'_>) -> Action {
    if *input.observed == Observation::Stale {
        return Action::Inspect;
    }
    if input.goal == TaskGoal::Removed {
        return wind_down(input.observed, Action::Remove, Action::Forget);
    }
    if record.status.state.is_terminal() {
        return match input.observed {
            // Looking at each task of the history at each start of the agent would tell nothing new.
            Observation::Unknown => Action::Wait,
            observed => wind_down(observed, Action::Wait, Action::Wait),
        };
    }
    if input.goal == TaskGoal::Stopped {
        let shutdown = Action::Transition(Transition::to(TaskState::Shutdown, "shutdown"));
        return wind_down(input.observed, shutdown.clone(), shutdown);
    }
    match record.status.state {
        TaskState::Accepted => Action::Transition(Transition::to(TaskState::Preparing, "preparing")),
        TaskState::Preparing | TaskState::Ready => prepare(record, input),
        TaskState::Starting => start(record, input),
        TaskState::Running => keep_running(record, input),
        _ => Action::Transition(Transition::to(TaskState::Accepted, "accepted")),
    }
}

/// The way to an end: `stopped` when the container does not run, `missing` when there is none.
fn wind_down(observed: &Observation, stopped: Action, missing: Action) -> Action {
    match observed {
        Observation::Unknown | Observation::Stale => Action::Inspect,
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
        Observation::Missing if input.image_ready => Action::Create,
        Observation::Missing => Action::EnsureImage,
        Observation::Present(container) => match &container.phase {
            Phase::Created if record.status.state < TaskState::Ready => Action::Transition(Transition::to(TaskState::Ready, "prepared")),
            Phase::Created if input.goal == TaskGoal::Ready || input.port_held => Action::Wait,
            // A container that ran already was started by this agent before it lost its record.
            Phase::Created | Phase::Running(_) | Phase::Exited(_) => Action::Transition(Transition::to(TaskState::Starting, "starting")),
        },
    }
}

fn start(record: &TaskRecord, input: &StepInput<'_>) -> Action {
    match input.observed {
        Observation::Unknown | Observation::Stale => Action::Inspect,
        Observation::Missing => Action::Transition(after_loss(record, input)),
        Observation::Present(container) => match &container.phase {
            Phase::Created if input.port_held => Action::Wait,
            Phase::Created => Action::Start,
            Phase::Exited(_) => Action::Transition(after_exit(record, container)),
            Phase::Running(running) => match running.health {
                Health::Unchecked | Health::Healthy if !record.unhealthy => {
                    Action::Transition(Transition::to(TaskState::Running, "started"))
                }
                Health::Starting if !record.unhealthy => Action::Wait,
                _ => stop_unhealthy(record),
            },
        },
    }
}

fn keep_running(record: &TaskRecord, input: &StepInput<'_>) -> Action {
    match input.observed {
        Observation::Unknown | Observation::Stale => Action::Inspect,
        Observation::Missing => Action::Transition(after_loss(record, input)),
        Observation::Present(container) => match &container.phase {
            // Not the container that ran: that one is gone, and this task has had its run.
            Phase::Created => Action::Transition(after_loss(record, input)),
            Phase::Exited(_) => Action::Transition(after_exit(record, container)),
            Phase::Running(running) if running.health == Health::Unhealthy || record.unhealthy => stop_unhealthy(record),
            Phase::Running(running) => {
                let reported_pid = record.status.container_status.as_ref().map(|status| status.pid);
                let unchanged = reported_pid == Some(running.pid) && record.status.port_status.ports == running.ports;
                if unchanged {
                    Action::Wait
                } else {
                    Action::Transition(Transition::to(TaskState::Running, "started")) // Somebody restarted it.
                }
            }
        },
    }
}

fn stop_unhealthy(record: &TaskRecord) -> Action {
    if record.unhealthy { Action::Stop } else { Action::MarkUnhealthy }
}

/// The task's container ended by itself or for its health. Docker's texts.
fn after_exit(record: &TaskRecord, container: &Container) -> Transition {
    let Phase::Exited(exit) = &container.phase else { unreachable!("only called for containers that ended") };
    let cause = if record.unhealthy { "dockerexec: unhealthy container" } else { &exit.error };
    match (exit.exit_code, cause) {
        (0, "") => Transition::to(TaskState::Complete, "finished"),
        (0, cause) => ran_and_failed(cause.to_owned()),
        (code, cause) => ran_and_failed(exit_text(code, cause)),
    }
}

/// The task's container is gone.
fn after_loss(record: &TaskRecord, input: &StepInput<'_>) -> Transition {
    let unhealthy = if record.unhealthy { "dockerexec: unhealthy container" } else { "" };
    match input.reported_exit_code {
        Some(code) if code != 0 => failed(exit_text(code, unhealthy)),
        _ => failed(format!("No such container: {}", record.name)),
    }
}

fn exit_text(code: i64, cause: &str) -> String {
    match cause {
        "" => format!("task: non-zero exit ({code})"),
        cause => format!("task: non-zero exit ({code}): {cause}"),
    }
}

/// The container did start, even if it ended before anybody saw it run.
fn ran_and_failed(err: String) -> Transition {
    Transition { message: Some("started"), ..failed(err) }
}

fn failed(err: String) -> Transition {
    Transition { state: TaskState::Failed, message: None, err }
}

/// A step that can never succeed ends its task: rejected before it ran, failed after.
pub(crate) fn after_fatal_error(record: &TaskRecord, message: Option<&'static str>, err: String) -> Transition {
    let state = if record.status.state < TaskState::Starting { TaskState::Rejected } else { TaskState::Failed };
    Transition { state, message, err }
}

#[cfg(test)]
mod tests;
