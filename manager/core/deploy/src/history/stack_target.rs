//! Chooses the revision to which a stack returns if the client names none.

use super::{
    History,
    contents::{
        capture_service, current_payload_versions, is_deployed, is_same_revision, with_rotations,
    },
    left::{has_left_spec, left_revisions},
    revision_of, stack_services,
};
use crate::order::is_job;
use swarm_planner::revisions::{is_same_spec, service_revisions};
use swarm_state::{RevisionEntry, RevisionService, Service, Stack, StackRevision, State};
use swarm_types::deploy::Outcome;

/// After a rollback this is the target of that rollback. After a failure or a change by another
/// client, it is the last good revision. Otherwise it is the last good one with other specs.
///
/// It is never a revision that the stack has left, or one with a spec that its service has left.
pub(super) fn choose_stack_target<'a>(
    state: &State,
    stack: &'a Stack,
) -> Option<&'a RevisionEntry> {
    let newest = stack.revisions.last()?;

    if let Some(number) = newest.api.restores {
        // The history may have dropped the target. The rollback has the same specs.
        let target =
            stack.revisions.iter().find(|entry| entry.api.number == number).unwrap_or(newest);
        // A client may have named a revision that has never worked.
        let has_worked = has_succeeded(target) || has_succeeded(newest);
        if has_worked && !is_left(state, stack, target) {
            return Some(target);
        }
    }

    let live = if is_live(state, stack, newest) { Some(restorable(state, newest)) } else { None };
    let differs = |entry: &RevisionEntry| {
        live.as_ref().is_none_or(|live| !is_same_revision(live, &restorable(state, entry)))
    };
    stack
        .revisions
        .iter()
        .rfind(|entry| has_succeeded(entry) && differs(entry) && !is_left(state, stack, entry))
}

/// Returns the last good revision that has the current spec of none of the `broken` services.
pub(crate) fn choose_target_without<'a>(
    state: &State,
    stack: &'a Stack,
    broken: &[&str],
) -> Option<&'a RevisionEntry> {
    stack.revisions.iter().rfind(|entry| {
        let revision = restorable(state, entry);
        let mut specs = broken.iter().filter_map(|name| revision.service(name));
        let has_broken_spec = specs.any(|service| is_deployed(state, service));

        has_succeeded(entry) && !has_broken_spec && !is_left(state, stack, entry)
    })
}

fn is_left(state: &State, stack: &Stack, entry: &RevisionEntry) -> bool {
    let left = left_revisions(stack.revisions.iter().rev().map(|other| &other.api));
    let services = &revision_of(state, entry.id).services;

    left.contains(&entry.api.number)
        || services.iter().any(|service| is_left_by_service(state, service))
}

fn has_succeeded(entry: &RevisionEntry) -> bool {
    entry.api.outcome == Outcome::Succeeded
}

/// For example, `service rollback` has taken one service back after a successful deployment.
fn is_left_by_service(state: &State, recorded: &RevisionService) -> bool {
    if is_job(&recorded.spec) {
        return false;
    }
    let Some(live) = state.service_named(&recorded.spec.name) else { return false };

    has_left_spec(&service_revisions(state, live), |stored| {
        is_same_spec(&capture_service(state, stored).spec, &recorded.spec)
    })
}

/// Whether the newest revision has succeeded, and nothing has changed since.
fn is_live(state: &State, stack: &Stack, newest: &RevisionEntry) -> bool {
    // A pinned or busy service has not followed a new version, so the services show no drift.
    let recorded = restorable(state, newest).payload_versions;
    let has_new_data = current_payload_versions(state, &stack.name)
        .iter()
        .any(|(id, current)| recorded.get(id).is_some_and(|old| old != current));

    // The canary of a rotation is no change that a rollback undoes.
    let tests_other_spec = |service: &Service| {
        service.stable().is_some_and(|stable| !is_same_spec(&stable.spec, &service.current.spec))
    };

    has_succeeded(newest)
        && !has_new_data
        && stack_services(state, &stack.name).all(|service| !tests_other_spec(service))
        && !History::new(state, &stack.name, stack.revisions.clone()).has_drift()
}

/// Returns the revision with the rotations since then, and without its jobs.
fn restorable(state: &State, entry: &RevisionEntry) -> StackRevision {
    let mut revision = with_rotations(state, revision_of(state, entry.id));
    revision.services.retain(|service| !is_job(&service.spec));
    revision
}
