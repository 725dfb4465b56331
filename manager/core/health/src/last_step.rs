//! Finds what the last deployment of its stack has done with a service.

use swarm_planner::cron::runs_on_update;
use swarm_state::{DeploymentStep, Service, Stack, State};
use swarm_types::{access::stack_of, deploy::Outcome};

/// Returns the stack of the service, and the service's step in the last deployment.
pub(crate) fn find_last_step<'a>(
    state: &'a State,
    service: &Service,
) -> Option<(&'a Stack, &'a DeploymentStep)> {
    let stack: &Stack = state.stacks().named(stack_of(&service.current.spec.labels)?)?;
    let mut steps = stack.deployment.steps.iter();
    let step =
        steps.find(|step| step.baseline.is_some_and(|baseline| baseline.id == service.id))?;
    Some((stack, step))
}

/// Returns the stack if its last deployment has failed, and was the last client of the service.
pub(crate) fn find_failed_stack<'a>(state: &'a State, service: &Service) -> Option<&'a Stack> {
    let (stack, step) = find_last_step(state, service)?;
    // The rollback of a stack leaves such a job as it is.
    if stack.deployment.outcome != Outcome::Failed || runs_on_update(service) {
        return None;
    }

    let is_deployed = step.owns_update || service.is_paused();
    let has_later_client = service.revision.index > step.baseline?.revision_index
        && !service.revision.created_by.is_empty();
    if is_deployed && !has_later_client { Some(stack) } else { None }
}

/// Whether a failed deployment has cancelled the job, and its stack works again without it. Another
/// run would migrate the data for a release that no longer runs.
pub(crate) fn is_abandoned_job(state: &State, service: &Service) -> bool {
    if !service.is_cancelled() || find_last_step(state, service).is_some() {
        return false;
    }

    let stack = stack_of(&service.current.spec.labels).and_then(|name| state.stacks().named(name));
    stack.is_some_and(|stack| {
        matches!(stack.deployment.outcome, Outcome::Succeeded | Outcome::RolledBack)
    })
}
