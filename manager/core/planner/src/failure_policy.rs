//! Decides what a failed update does if its spec names no failure action.
//!
//! For example, the only replica of `web` crashes after an update to `shop:2`. A pause would leave
//! the site down, so the update rolls back. That of `db` pauses, because the new version may have
//! converted its files.

use crate::revisions::{is_same_revision, is_same_spec};
use swarm_data::volumes::has_lasting_data;
use swarm_specs::predicates::{active_update_config, last_end};
use swarm_state::{Service, State};
use swarm_types::{
    FailureAction, ServiceSpec, TaskState, bound_ports::PUBLISH_LABEL, deploy::Outcome,
    is_request_label,
};

/// Explains a pause for which [`pauses_for_data`] holds.
pub const PAUSE_FOR_DATA: &str =
    "it does not roll back by itself, because the new version may have converted its data";

/// Returns the action that applies to the current update or rollback of the service.
///
/// The answer may change from a rollback to a pause during an update, when a task reports that it
/// has written in a `VOLUME` of its image.
#[must_use]
pub fn failure_action(state: &State, service: &Service) -> FailureAction {
    if let Some(named) = named_failure_action(service) {
        return named;
    }

    // The replicas serve beside a manual canary, whose verdict is the operator's.
    let is_update = !service.is_rolled_back() && service.canary.is_none();
    let should_roll_back = is_update
        && may_roll_back(service)
        && !may_have_converted_data(state, service)
        && !ends_by_itself(state, service)
        && !has_previous_spec_failed(state, service);
    if should_roll_back { FailureAction::Rollback } else { FailureAction::Pause }
}

/// Whether the spec names no action, and the data of the service forbids the rollback of its update.
#[must_use]
pub fn pauses_for_data(state: &State, service: &Service) -> bool {
    named_failure_action(service).is_none()
        && !service.is_rolled_back()
        && may_roll_back(service)
        && may_have_converted_data(state, service)
}

/// Whether a failure would roll the update back, although its spec names no action.
#[must_use]
pub fn rolls_back_by_default(state: &State, service: &Service) -> bool {
    named_failure_action(service).is_none()
        && failure_action(state, service) == FailureAction::Rollback
}

/// Whether an update runs, and a failure would undo it. No command and no deployment succeeds
/// meanwhile.
#[must_use]
pub fn is_update_revocable(state: &State, service: &Service) -> bool {
    service.is_updating()
        && !service.is_rolled_back()
        && failure_action(state, service) == FailureAction::Rollback
}

/// Whether a failed update rolls back, or could do so without a further write to the service. For
/// example, the sidecar that has its data may be removed.
#[must_use]
pub fn may_roll_back(service: &Service) -> bool {
    let current = &service.current;
    if let Some(named) = current.spec.update_config.as_ref().and_then(|own| own.failure_action) {
        return named == FailureAction::Rollback;
    }

    // A return to the same template would only undo a scaling.
    let has_other_template =
        service.previous.as_ref().is_some_and(|previous| previous.template != current.template);
    has_other_template && !current.spec.mode.is_job()
}

/// Returns the action in the configuration of the running rollback, or else in that of an update.
pub(crate) fn named_failure_action(service: &Service) -> Option<FailureAction> {
    active_update_config(service)?.failure_action
}

/// Whether the previous spec has other routes than the current one.
pub(crate) fn has_changed_routes(service: &Service) -> bool {
    let Some(previous) = &service.previous else { return false };

    let [former, current] = [previous, &service.current]
        .map(|stored| stored.spec.labels.iter().filter(|(name, _)| is_request_label(name)));
    !former.eq(current)
}

/// The same program runs before and after a change of the routes alone.
fn may_have_converted_data(state: &State, service: &Service) -> bool {
    has_lasting_data(state, service) && !has_changed_only_routes(service)
}

fn has_changed_only_routes(service: &Service) -> bool {
    let Some(previous) = &service.previous else { return false };
    let current = &service.current;
    if !has_changed_routes(service) || previous.payload_versions != current.payload_versions {
        return false;
    }

    is_same_spec(&without_routes(&previous.spec), &without_routes(&current.spec))
}

fn without_routes(spec: &ServiceSpec) -> ServiceSpec {
    let mut rest = spec.clone();
    rest.labels.retain(|name, _| !is_request_label(name));
    rest
}

/// Whether the service is no server, and a task has exited with 0. A migration that is written as a
/// service fails each update by its early exit, and a rollback would run the old one again.
fn ends_by_itself(state: &State, service: &Service) -> bool {
    let has_listened = state.tasks_of_service(service.id).any(|task| task.has_listened());
    if takes_requests(&service.current.spec) || has_listened {
        return false;
    }

    state
        .tasks_of_service(service.id)
        .any(|task| last_end(task).is_some_and(|ended| ended.status.state == TaskState::Complete))
}

fn takes_requests(spec: &ServiceSpec) -> bool {
    spec.endpoint_spec.as_ref().is_some_and(|endpoint| !endpoint.ports.is_empty())
        || spec.labels.keys().any(|name| name == PUBLISH_LABEL || is_request_label(name))
}

/// A return to such a spec brings no task up, and would drop each attempt to repair a new service.
fn has_previous_spec_failed(state: &State, service: &Service) -> bool {
    let Some(previous) = &service.previous else { return false };

    let revisions = state.former_revisions(service.id);
    let revision = revisions.iter().rfind(|former| is_same_revision(&former.stored, previous));
    revision
        .is_some_and(|former| matches!(former.api.outcome, Outcome::Failed | Outcome::RolledBack))
}
