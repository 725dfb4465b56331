//! Decides whether an exit with 0 is a fault, for the problems and for the verdict of a deployment.

use swarm_state::{Service, State, Task};
use swarm_types::{access::stack_of, deploy::DependencyCondition, is_request_label};

/// Whether a task that has completed for good leaves its service without a needed task.
pub(crate) fn is_missed(state: &State, task: &Task) -> bool {
    let Some(service) = task.service_id.and_then(|id| state.service(id)) else { return false };
    if service.job.is_some() || task.has_given_up_slot() {
        return false;
    }

    is_stopped_by_client(task) || must_keep_running(state, service)
}

#[must_use]
pub fn is_stopped_by_client(task: &Task) -> bool {
    task.status.cause.as_ref().is_some_and(|cause| cause.client_stopped)
}

/// Whether clients or other services need a running task, so that even an exit with 0 is a failure.
#[must_use]
pub fn must_keep_running(state: &State, service: &Service) -> bool {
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
