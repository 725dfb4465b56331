//! Names the specs to which the managers may still return by themselves.
//!
//! Invariant: what such a rollback needs stays: its quota, secrets, configs and networks.

use crate::failure_policy::{failure_action, may_roll_back, named_failure_action};
use std::sync::Arc;
use swarm_specs::spec_diff::is_up_to_date;
use swarm_state::{Service, Stack, StackRevision, State};
use swarm_types::{FailureAction, ServiceSpec, UpdateState, access::stack_of};

/// Follows Docker's text for an object in use, because the service's spec no longer names it.
pub const ROLLBACK_HINT: &str = "; an update may still roll back to it";

/// Returns the spec to which the planner may still roll back by itself.
#[must_use]
pub fn pending_rollback<'a>(state: &State, service: &'a Service) -> Option<&'a ServiceSpec> {
    if !may_roll_back(service) {
        return None;
    }
    let previous = service.previous.as_ref()?;

    let mut tasks = state
        .tasks_of_service(service.id)
        .filter(|task| task.is_staying() || task.is_stopped_for_good());
    let is_possible = match service.update.as_ref().map(|update| update.state) {
        Some(UpdateState::Updating) => true,
        Some(UpdateState::Paused | UpdateState::RollbackStarted | UpdateState::RollbackPaused) => {
            false
        }
        // The planner has yet to start the update.
        None | Some(UpdateState::Completed | UpdateState::RollbackCompleted) => {
            tasks.any(|task| !is_up_to_date(state, task))
        }
    };

    is_possible.then_some(&previous.spec)
}

/// Returns the services that may still return to a spec that `needs` an object: by their
/// [`pending_rollback`], or with their stack. Without that object the rollback would fail, and the
/// replaced tasks would stay down. A paused update counts too, because the next one inherits its
/// previous spec.
///
/// The specs of a stack name their networks, and those of a service have their ids.
pub fn list_rollback_users(
    state: &State,
    needs: impl Fn(&ServiceSpec) -> bool,
) -> Vec<&Arc<Service>> {
    let of_updates = state.services().filter(|service| {
        // This comes first because it reads no task.
        let has_needed = service.previous.as_ref().is_some_and(|previous| needs(&previous.spec));
        let is_paused =
            service.update.as_ref().is_some_and(|update| update.state == UpdateState::Paused);
        has_needed && (is_paused || holds_previous_objects(state, service))
    });

    // A removed service holds nothing, so that a stack can be removed during its deployment.
    let revisions = state.stacks().iter().filter_map(|stack| pending_stack_rollback(state, stack));
    let of_stacks = revisions
        .flat_map(|revision| &revision.services)
        .filter(|restored| needs(&restored.spec))
        .filter_map(|restored| state.service_named(&restored.spec.name));

    let mut users = Vec::from_iter(of_updates.chain(of_stacks));
    users.sort_by_key(|service| service.id);
    users.dedup_by_key(|service| service.id);
    users
}

/// Scripts for Docker remove the old secret as soon as the new tasks run, which is a monitor period
/// before the end of the update. So only a named action holds it for that long.
fn holds_previous_objects(state: &State, service: &Service) -> bool {
    if pending_rollback(state, service).is_none() {
        return false;
    }
    if named_failure_action(service).is_some() {
        return true;
    }

    let have_new_tasks_run =
        service.rollout.as_ref().is_some_and(|rollout| !rollout.last_slot_done.is_zero());
    !have_new_tasks_run && failure_action(state, service) == FailureAction::Rollback
}

/// Whether a failure of the service would take its whole stack back.
pub(crate) fn may_roll_back_stack(state: &State, service: &Service) -> bool {
    let stack = stack_of(&service.current.spec.labels).and_then(|name| state.stacks().named(name));
    stack.is_some_and(|stack| {
        !stack.deployment.outcome.is_final() && stack.deployment.fallback.is_some()
    })
}

/// Returns the revision to which the running deployment of the stack returns, now or if it fails.
fn pending_stack_rollback<'a>(state: &'a State, stack: &Stack) -> Option<&'a Arc<StackRevision>> {
    let deployment = &stack.deployment;
    if deployment.outcome.is_final() {
        return None;
    }

    let revision = if deployment.is_rollback { deployment.target } else { deployment.fallback? };
    state.stacks().revision(revision)
}
