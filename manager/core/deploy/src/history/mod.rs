//! Keeps the revisions of a stack. A revision holds all its services, also those that the deployed
//! file lacks and does not prune.

mod contents;
mod counts;
mod left;
mod queries;
mod recording;
mod stack_target;

pub use contents::{capture_revision, is_deployed};
pub(crate) use contents::{
    capture_service, count_of, current_payload_versions, kept_version, rotate_service, with_count,
    without_canaries,
};
pub(crate) use counts::{baseline_of, former_count, limit_to_writers};
pub(crate) use left::{has_left_spec, left_revisions};
pub(crate) use queries::is_rejected_canary;
pub use queries::{
    RevisionError, diff_payloads, diff_revisions, plan_rollback, repository_of, stack_history,
    stack_source,
};
pub(crate) use recording::History;
pub(crate) use stack_target::choose_target_without;

use std::sync::Arc;
use swarm_access::View;
use swarm_state::{Change, Object, Service, Stack, StackRevision, State};
use swarm_types::StackRevisionId;

/// Deletes a stack's deployment and history, and none of its objects.
#[must_use]
pub fn delete_stack(state: &State, stack: &Arc<Stack>) -> Vec<Change> {
    let revisions = stack
        .revisions
        .iter()
        .map(|entry| Object::StackRevision(Arc::clone(revision_of(state, entry.id))));
    revisions
        .chain([Object::Stack(Arc::clone(stack))])
        .map(|object| Change::delete(&object))
        .collect()
}

pub(crate) fn visible_stack<'a>(view: &'a View, name: &str) -> Option<&'a Arc<Stack>> {
    if !view.principal.rights.covers(Some(name)) {
        return None;
    }

    view.state.stacks().named(name)
}

pub(crate) fn revision_of(state: &State, id: StackRevisionId) -> &Arc<StackRevision> {
    state.stacks().revision(id).expect("a stack names only stored revisions")
}

pub(crate) fn stack_services<'a>(
    state: &'a State,
    stack: &'a str,
) -> impl Iterator<Item = &'a Arc<Service>> {
    state.stack_objects(stack).filter_map(|object| state.service(object.as_service()?.id))
}
