//! Compares the revisions of a service, and prepares the return to one.

use crate::{
    diff::diff_services,
    history::{
        RevisionError, count_of, has_left_spec, is_rejected_canary, left_revisions,
        limit_to_writers, with_count,
    },
};
use std::sync::Arc;
use swarm_access::View;
use swarm_planner::{
    autoscale::autoscaled_count,
    cron::runs_on_update,
    revisions::{find_revision_number, is_same_revision, is_same_spec, service_revisions},
    rollbacks::{differs_only_in_rotations, has_just_rotated, rollback_versions},
};
use swarm_state::{Service, ServiceRevision, State, StoredSpec};
use swarm_types::deploy::{ObjectChange, Outcome, RollbackMethod, ServiceRollback};

/// `to` defaults to the newest revision, and `from` to the one before `to`.
pub fn diff_service_revisions(
    view: &View,
    service: &Service,
    from: Option<u64>,
    to: Option<u64>,
) -> Result<Vec<ObjectChange>, RevisionError> {
    let revisions = service_revisions(&view.state, service);
    let to = find_revision(service, &revisions, to, |_| true)?;
    let from =
        find_revision(service, &revisions, from, |revision| revision.api.number < to.api.number)?;

    let old = with_current_count(service, from);
    let new = with_current_count(service, to);
    let fields =
        diff_services(view, (&old.spec, &old.payload_versions), (&new.spec, &new.payload_versions));

    let change = ObjectChange {
        name: new.spec.name.clone(),
        id: service.id.to_string(),
        fields,
        ..ObjectChange::default()
    };
    Ok(if change.fields.is_empty() { Vec::new() } else { vec![change] })
}

/// Chooses what a rollback does if the client names no revision, and returns that with its spec.
///
/// After a rollback the target stays the same. Otherwise it is the previous spec, as in Docker. If
/// the service has none or has left it, the history gives the target.
pub fn choose_service_rollback(
    state: &State,
    service: &Service,
) -> Result<(ServiceRollback, StoredSpec), RevisionError> {
    let revisions = service_revisions(state, service);
    let current = &revisions[0].api;
    let has_left_previous = service.previous.as_ref().is_some_and(|previous| {
        has_left_spec(&revisions, |stored| is_same_spec(&stored.spec, &previous.spec))
    });

    // The status does not show every rollback. For example, a job has none.
    let is_repetition =
        service.is_rolled_back() || (current.restores.is_some() && has_left_previous);
    if is_repetition {
        let method =
            if service.is_paused() { RollbackMethod::Resume } else { RollbackMethod::Stay };
        let revision = Some(current.restores.unwrap_or(current.number));
        return Ok((ServiceRollback { method, revision, replicas: None }, service.current.clone()));
    }

    let previous = if has_left_previous { None } else { rollback_target(state, service)? };
    let (method, revision, stored) = match previous {
        Some(RollbackTarget { stored, .. }) => {
            (RollbackMethod::Previous, find_revision_number(revisions.iter(), &stored), stored)
        }
        None => {
            let (number, stored) = restore_revision(state, service, None)?;
            (RollbackMethod::Restore, Some(number), stored)
        }
    };

    let count = autoscaled_count(&stored.spec, Some(service)).or(count_of(&stored.spec));
    let replicas = if count == count_of(&service.current.spec) { None } else { count };
    Ok((ServiceRollback { method, revision, replicas }, stored))
}

/// Returns the spec of a revision with the current count. After a rollback the default is the
/// current spec. Otherwise it is the last revision that succeeded, differs, and was not left.
pub fn restored_spec(
    state: &State,
    service: &Service,
    number: Option<u64>,
) -> Result<StoredSpec, RevisionError> {
    if number.is_none() && service.is_rolled_back() {
        return Ok(service.current.clone());
    }

    restore_revision(state, service, number).map(|(_, stored)| stored)
}

fn restore_revision(
    state: &State,
    service: &Service,
    number: Option<u64>,
) -> Result<(u64, StoredSpec), RevisionError> {
    if runs_on_update(service) {
        return Err(RevisionError::Job(service.current.spec.name.clone()));
    }

    let revisions = service_revisions(state, service);
    let left = left_revisions(revisions.iter().map(|revision| &revision.api));
    let is_settled = service.is_rolling();
    let is_default = |ServiceRevision { api, stored, .. }: &ServiceRevision| {
        let undoes_rotation = is_settled
            && differs_only_in_rotations(state, service, &stored.spec, &stored.payload_versions);
        api.outcome == Outcome::Succeeded
            && !is_same_revision(stored, &service.current)
            && !undoes_rotation
            && !left.contains(&api.number)
    };

    let revision = find_revision(service, &revisions, number, is_default)?;
    let number = revision.api.number;
    let mut stored = revision.stored.clone();
    let live = &service.current.spec;
    stored.spec = with_count(&stored.spec, limit_to_writers(count_of(live), live, &stored.spec));

    // A rollback to the newest revision would promote its canary, or resume its failed update.
    if number == revisions[0].api.number {
        return Err(RevisionError::Newest { service: stored.spec.name.clone(), number });
    }
    if stored.spec.task_template.payload_ids().any(|id| state.payload(id).is_none()) {
        return Err(RevisionError::PayloadRemoved { number, service: stored.spec.name.clone() });
    }
    if is_rejected_canary(state, service, |other| is_same_revision(other, &stored)) {
        return Err(RevisionError::RejectedCanary { number, service: stored.spec.name.clone() });
    }

    stored.payload_versions =
        rollback_versions(state, service, &stored.spec, &stored.payload_versions);
    Ok((number, stored))
}

/// What Docker's rollback restores. It names no revision, so it undoes no rotation.
pub struct RollbackTarget {
    /// Its template need not exist.
    pub stored: StoredSpec,
    pub warning: Option<String>,
}

/// Returns the previous spec with the rotations since then, if the service has one. After a
/// rotation it returns the revision before that.
pub fn rollback_target(
    state: &State,
    service: &Service,
) -> Result<Option<RollbackTarget>, RevisionError> {
    let Some(mut stored) = service.previous.clone() else { return Ok(None) };

    let mut warning = None;
    if !has_just_rotated(state, service) {
        stored.payload_versions =
            rollback_versions(state, service, &stored.spec, &stored.payload_versions);
    } else if stored.spec.mode != service.current.spec.mode || runs_on_update(service) {
        stored.payload_versions.clone_from(&service.current.payload_versions);
    } else {
        let revisions = service_revisions(state, service);
        let previous = find_revision(service, &revisions, None, |revision| {
            is_same_revision(&revision.stored, &stored)
        })?;
        let number = previous.api.number;
        let kept = RevisionError::KeptRotation { service: stored.spec.name.clone(), number };

        warning = Some(
            "the last change rotated a secret; the service keeps it, and returns to its \
             earlier spec"
                .to_owned(),
        );
        stored = match restore_revision(state, service, None) {
            // The client probably wants to stop this rotation, and would get an older release
            // instead.
            _ if service.is_updating() => return Err(kept),
            Err(RevisionError::NoEarlierRevision(_)) => return Err(kept),
            restored => restored?.1,
        };
    }

    Ok(Some(RollbackTarget { stored, warning }))
}

fn find_revision<'a>(
    service: &Service,
    revisions: &'a [ServiceRevision],
    number: Option<u64>,
    is_default: impl Fn(&ServiceRevision) -> bool,
) -> Result<&'a ServiceRevision, RevisionError> {
    let found = revisions.iter().find(|revision| match number {
        Some(number) => revision.api.number == number,
        None => is_default(revision),
    });

    let service = service.current.spec.name.clone();
    found.ok_or(match number {
        Some(number) => RevisionError::UnknownOfService { service, number },
        None => RevisionError::NoEarlierRevision(service),
    })
}

fn with_current_count(service: &Service, revision: &ServiceRevision) -> StoredSpec {
    let mut stored = revision.stored.clone();
    Arc::make_mut(&mut stored.spec)
        .mode
        .replicated
        .clone_from(&service.current.spec.mode.replicated);
    stored
}
