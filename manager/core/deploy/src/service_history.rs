//! Compares the revisions of a service, and prepares the return to one.

use crate::{
    diff::diff_services,
    history::{RevisionError, count_of, is_rejected_canary, limit_to_writers, with_count},
};
use std::sync::Arc;
use swarm_access::View;
use swarm_planner::{
    cron::runs_on_update,
    revisions::{is_same_revision, service_revisions},
    rollbacks::{differs_only_in_rotations, has_just_rotated, rollback_versions},
};
use swarm_state::{Service, ServiceRevision, State, StoredSpec};
use swarm_types::deploy::{ObjectChange, Outcome};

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

/// Returns the spec of a revision with the current count. The default is the last revision that
/// succeeded and differs from the current one.
pub fn restored_spec(
    state: &State,
    service: &Service,
    number: Option<u64>,
) -> Result<StoredSpec, RevisionError> {
    if runs_on_update(service) {
        return Err(RevisionError::Job(service.current.spec.name.clone()));
    }

    let revisions = service_revisions(state, service);
    let is_settled = service.is_rolling();
    let is_default = |ServiceRevision { api, stored, .. }: &ServiceRevision| {
        let undoes_rotation = is_settled
            && differs_only_in_rotations(state, service, &stored.spec, &stored.payload_versions);
        api.outcome == Outcome::Succeeded
            && !is_same_revision(stored, &service.current)
            && !undoes_rotation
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
    Ok(stored)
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
        stored = match restored_spec(state, service, None) {
            // The client probably wants to stop this rotation, and would get an older release
            // instead.
            _ if service.is_updating() => return Err(kept),
            Err(RevisionError::NoEarlierRevision(_)) => return Err(kept),
            restored => restored?,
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
