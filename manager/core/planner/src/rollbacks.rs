//! Keeps a rollback from bringing back a secret that `secret update` has revoked.
//!
//! Invariant: a rollback starts a task with a revoked version only if it changes nothing else, or
//! if the service has rejected the rotation before. Each rollback that replaces tasks asks
//! [`rollback_versions`].

use crate::{
    revisions::{is_same_spec, service_revisions},
    rotations::{raise_newest_versions, rotated_version},
};
use std::sync::Arc;
use swarm_specs::template::new_template;
use swarm_state::{Change, Object, Service, ServiceRevision, State};
use swarm_types::{
    IdSource, PIN_LABEL, PayloadVersionId, ServiceSpec, UpdateState,
    deploy::{Outcome, PayloadVersions},
};

/// Returns the versions with which `service` returns to `spec`, which had the `recorded` ones.
///
/// The rejection of a canary replaces no replica, so it keeps their versions. A rotation then gets
/// a canary of its own.
#[must_use]
pub fn rollback_versions(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
    recorded: &PayloadVersions,
) -> PayloadVersions {
    if spec.labels.contains_key(PIN_LABEL)
        || differs_only_in_rotations(state, service, spec, recorded)
    {
        return recorded.clone();
    }

    let chosen =
        spec.task_template.payloads(recorded).map(|PayloadVersionId { payload, number }| {
            let number = match rotated_version(state, payload, number) {
                Some(rotated) => {
                    let rotation = PayloadVersionId { payload, number: rotated };
                    version_after_rejection(state, service, rotation).unwrap_or(rotated)
                }
                // No rotation has revoked the recorded version.
                None => number,
            };
            (payload.to_string(), number)
        });
    chosen.filter(|(_, number)| *number != 1).collect()
}

/// Whether a return to the previous spec would undo a rotation. A rotation whose canary waits or
/// whose update has failed does not count.
#[must_use]
pub fn has_just_rotated(state: &State, service: &Service) -> bool {
    let has_failed =
        service.update.as_ref().is_some_and(|update| update.state == UpdateState::Paused);
    if service.canary.is_some() || has_failed {
        return false;
    }
    let Some(previous) = &service.previous else { return false };

    let is_older = |id: PayloadVersionId| {
        id.number < PayloadVersionId::selected(id.payload, &service.current.payload_versions).number
    };
    previous.spec.task_template.payloads(&previous.payload_versions).any(is_older)
        && differs_only_in_rotations(state, service, &previous.spec, &previous.payload_versions)
}

/// Whether the replicas have `spec` with any count, and each `recorded` version that is not
/// revoked.
#[must_use]
pub fn differs_only_in_rotations(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
    recorded: &PayloadVersions,
) -> bool {
    let live = service.stable().unwrap_or(&service.current);
    let mut changed = spec
        .task_template
        .payloads(recorded)
        .filter(|id| *id != PayloadVersionId::selected(id.payload, &live.payload_versions));

    changed.all(|id| rotated_version(state, id.payload, id.number).is_some())
        && is_same_spec(spec, &live.spec)
}

/// Returns the version to which the service went back from the `rotation`, unless it has succeeded
/// with that rotation since.
fn version_after_rejection(
    state: &State,
    service: &Service,
    rotation: PayloadVersionId,
) -> Option<u64> {
    let version_in = |revision: &ServiceRevision| {
        PayloadVersionId::selected(rotation.payload, &revision.stored.payload_versions).number
    };

    let revisions = service_revisions(state, service);
    for (newer, older) in revisions.iter().zip(&revisions[1..]) {
        let after = version_in(newer);
        let before = version_in(older);
        if after >= rotation.number && newer.api.outcome == Outcome::Succeeded {
            break;
        }

        let is_undone = after < rotation.number
            && before >= rotation.number
            && older.api.outcome != Outcome::Superseded;
        if is_undone && is_same_spec(&newer.stored.spec, &older.stored.spec) {
            return Some(after);
        }
    }

    None
}

/// Returns the versions that a service needs if this pass has rolled it back to revoked ones.
pub(crate) fn missing_rotations(state: &State, planned: &Service) -> Option<PayloadVersions> {
    let restored = &planned.current;
    let stored = state.service(planned.id)?;
    if stored.current.template == restored.template {
        return None;
    }

    let versions = rollback_versions(state, stored, &restored.spec, &restored.payload_versions);
    if versions == restored.payload_versions { None } else { Some(versions) }
}

/// Gives the service its [`missing_rotations`], and returns the creation of their template.
pub(crate) fn keep_rotations(
    state: &State,
    planned: &mut Service,
    ids: &mut dyn IdSource,
) -> Option<Change> {
    let versions = missing_rotations(state, planned)?;
    let template = new_template(planned.id, &planned.current.spec, &versions, ids);

    raise_newest_versions(&mut planned.newest_payload_versions, &versions, &planned.current.spec);
    planned.current.template = template.id;
    planned.current.payload_versions = versions;

    Some(Change::create(Object::Spec(Arc::new(template))))
}
