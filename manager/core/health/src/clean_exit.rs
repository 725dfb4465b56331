//! Decides whether an exit with 0 is a fault.
//!
//! For example, `seed` and `db` both have the restart condition `on-failure`, and both exit with 0.
//! `seed` has done its work. `db` publishes a port, so its clients now lack a server.
//!
//! `CleanExit::judge` is the only rule. The problems of the doctor and the verdict of a deployment
//! ask it, and the waiting commands of the CLI get its answer through `ServiceProgress`.
//! [`is_recycled`] adds what only the run itself can tell.

use std::time::Duration;
use swarm_state::{Service, State, Task};
use swarm_types::{
    RestartCondition, TaskSpec, TaskState, access::stack_of, deploy::DependencyCondition,
    is_request_label,
};

/// A service with at least this restart delay is periodic, as for a nightly backup.
const PERIOD_MIN: Duration = Duration::from_secs(60);
/// Docker takes a start for successful after the same time.
const RECYCLING_RUN_MIN: Duration = Duration::from_secs(10);

/// The meaning of an exit with 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CleanExit {
    /// A job, or a program that runs once, has done its work.
    Completion,
    /// A periodic program has done the work of this period.
    EndOfPeriod,
    /// The task had to keep running.
    Fault,
}

impl CleanExit {
    /// Judges the tasks of the service's current spec.
    #[must_use]
    pub fn of_service(state: &State, service: &Service) -> Self {
        Self::judge(state, service, &service.current.spec.task_template)
    }

    /// Judges a task by the restart policy of its own template, as the planner restarts it.
    pub(crate) fn of_task(state: &State, task: &Task) -> Self {
        let service = task.service_id.and_then(|id| state.service(id));
        match (service, state.spec(task.spec)) {
            (Some(service), Some(spec)) => Self::judge(state, service, &spec.template),
            // A removed service needs no task.
            _ => Self::Completion,
        }
    }

    fn judge(state: &State, service: &Service, template: &TaskSpec) -> Self {
        if service.job.is_some() {
            return Self::Completion;
        }

        let policy = template.restart_policy.as_ref();
        let is_restarted = policy.is_none_or(|policy| policy.condition == RestartCondition::Any);
        let delay_nanos = policy.and_then(|policy| policy.delay).unwrap_or(0);

        if !is_restarted && must_keep_running(state, service) {
            // A server has ended, and nothing starts it again.
            Self::Fault
        } else if Duration::from_nanos(delay_nanos.unsigned_abs()) >= PERIOD_MIN {
            Self::EndOfPeriod
        } else if is_restarted {
            // The program runs in a loop, for example because it moves itself to the background.
            Self::Fault
        } else {
            Self::Completion
        }
    }

    #[must_use]
    pub fn is_fault(self) -> bool {
        self == Self::Fault
    }
}

/// Whether the program has worked for a while and then exited with 0 to get a fresh process, as a
/// queue worker with `--max-time 45` does. The clients of a server notice each restart, so a server
/// must have run for a minute. `ended` is a task that has ended, or a task's last crash.
#[must_use]
pub fn is_recycled(state: &State, ended: &Task) -> bool {
    if ended.status.state != TaskState::Complete || is_stopped_by_client(ended) {
        return false;
    }
    let Some(service) = ended.service_id.and_then(|id| state.service(id)) else { return false };

    let policy = state.spec(ended.spec).and_then(|spec| spec.template.restart_policy.as_ref());
    let is_restarted = policy.is_none_or(|policy| policy.condition == RestartCondition::Any);
    let run_min =
        if must_keep_running(state, service) { Task::LONG_RUN } else { RECYCLING_RUN_MIN };
    is_restarted && ended.up_since().is_some_and(|since| ended.updated_at.since(since) >= run_min)
}

/// Whether a task that has completed for good leaves its service without a needed task. A program
/// that `docker stop` has ended has not done its work, even if it may exit.
pub(crate) fn is_missed(state: &State, task: &Task) -> bool {
    let Some(service) = task.service_id.and_then(|id| state.service(id)) else { return false };
    if service.job.is_some() || task.has_given_up_slot() {
        return false;
    }

    is_stopped_by_client(task) || CleanExit::of_task(state, task).is_fault()
}

#[must_use]
pub fn is_stopped_by_client(task: &Task) -> bool {
    task.status.cause.as_ref().is_some_and(|cause| cause.client_stopped)
}

/// Whether clients or other services need a running task.
fn must_keep_running(state: &State, service: &Service) -> bool {
    let spec = &service.current.spec;
    spec.claimed_ports().next().is_some()
        || spec.labels.keys().any(|name| is_request_label(name))
        || awaited_conditions(state, service)
            .any(|condition| condition == DependencyCondition::Healthy)
}

/// Returns the conditions with which the other services of the stack's newest deployment depend on
/// this one.
pub fn awaited_conditions<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = DependencyCondition> {
    let spec = &service.current.spec;
    let stack = stack_of(&spec.labels).and_then(|name| state.stacks().named(name));
    let services = stack
        .and_then(|stack| state.stacks().revision(stack.deployment.target))
        .into_iter()
        .flat_map(|revision| &revision.services);

    services
        .flat_map(|other| &other.depends_on)
        .filter(move |entry| entry.service == spec.name)
        .map(|entry| entry.condition)
}
