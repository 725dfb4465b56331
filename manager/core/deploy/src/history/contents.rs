//! Builds revisions from the services of a state, and compares them.

use super::stack_services;
use crate::with_network_names;
use std::sync::Arc;
use swarm_planner::{
    revisions::canonical_spec,
    rotations::{restored_versions, rotated_version},
};
use swarm_state::{Key, RevisionService, StackRevision, State, StoredSpec};
use swarm_types::{
    IdSource, PayloadId, ServiceSpec, StackRevisionId, Version, access::stack_of,
    deploy::PayloadVersions,
};

/// Returns the stack as the state has it, without an order and a source.
pub fn capture_revision(state: &State, stack: &str, ids: &mut dyn IdSource) -> StackRevision {
    let mut services: Vec<_> = stack_services(state, stack)
        .map(|service| capture_service(state, &service.current))
        .collect();
    services.sort_by(|one, other| one.spec.name.cmp(&other.spec.name));

    let payload_versions = current_payload_versions(state, stack);
    StackRevision {
        id: StackRevisionId::from_random(ids.random()),
        version: Version::default(),
        services,
        payload_versions,
        source: None,
    }
}

/// Gives each service that is not `deployed` the spec of its replicas. A rollback would give the
/// spec of a waiting canary to all of them.
pub(crate) fn without_canaries(
    state: &State,
    mut revision: StackRevision,
    deployed: &[String],
) -> StackRevision {
    for service in &mut revision.services {
        let name = &service.spec.name;
        if !deployed.contains(name)
            && let Some(stable) = state.service_named(name).and_then(|live| live.stable())
        {
            *service = capture_service(state, stable);
        }
    }

    revision
}

/// Returns the revision as a rollback restores it, with the rotations since then.
pub(super) fn with_rotations(state: &State, revision: &StackRevision) -> StackRevision {
    let mut revision = StackRevision {
        services: revision.services.iter().map(|service| rotate_service(state, service)).collect(),
        ..revision.clone()
    };

    for (id, number) in &mut revision.payload_versions {
        if let Ok(id) = PayloadId::parse(id)
            && let Some(rotated) = rotated_version(state, id, *number)
        {
            *number = rotated;
        }
    }

    revision
}

/// The stack does not define the data of an external secret or config, so each new version of one
/// counts as a rotation.
pub(crate) fn kept_version(
    state: &State,
    spec: &ServiceSpec,
    id: PayloadId,
    number: u64,
) -> Option<u64> {
    match state.payload(id) {
        Some(payload) if stack_of(&payload.labels) != stack_of(&spec.labels) => {
            Some(state.current_payload_version(id))
        }
        _ => rotated_version(state, id, number),
    }
}

pub(crate) fn rotate_service(state: &State, service: &RevisionService) -> RevisionService {
    let replace = |id, number| kept_version(state, &service.spec, id, number);
    RevisionService {
        payload_versions: restored_versions(
            state,
            &service.spec,
            &service.payload_versions,
            replace,
        ),
        ..service.clone()
    }
}

/// A forced restart is no part of a revision.
pub(crate) fn capture_service(state: &State, stored: &StoredSpec) -> RevisionService {
    let StoredSpec { spec, payload_versions, registry_auth, limited_author, .. } = stored.clone();
    let mut spec = with_network_names(state, Arc::unwrap_or_clone(spec));
    spec.task_template.force_update = 0;

    RevisionService {
        spec: Arc::new(spec),
        payload_versions,
        registry_auth,
        depends_on: Vec::new(),
        limited_author,
    }
}

pub(crate) fn current_payload_versions(state: &State, stack: &str) -> PayloadVersions {
    let ids = state.stack_objects(stack).filter_map(|object| match object.key() {
        Key::Secret(id) => Some(PayloadId::from(id)),
        Key::Config(id) => Some(PayloadId::from(id)),
        _ => None,
    });
    ids.map(|id| (id.to_string(), state.current_payload_version(id))).collect()
}

/// Whether the service of this name has this spec, with any count.
#[must_use]
pub fn is_deployed(state: &State, service: &RevisionService) -> bool {
    state
        .service_named(&service.spec.name)
        .is_some_and(|live| is_same_service(&capture_service(state, &live.current), service))
}

/// Ignores the count, the order and the credentials.
pub(super) fn is_same_service(one: &RevisionService, other: &RevisionService) -> bool {
    let comparable = |service: &RevisionService| canonical_spec(&with_count(&service.spec, None));
    one.payload_versions == other.payload_versions
        && (one.spec == other.spec || comparable(one) == comparable(other))
}

/// Returns the names of the services that differ, or that only one revision has.
pub(super) fn changed_services<'a>(
    old: &'a StackRevision,
    new: &'a StackRevision,
) -> impl Iterator<Item = &'a str> {
    let written = new
        .services
        .iter()
        .filter(|new| old.service(&new.spec.name).is_none_or(|old| !is_same_service(old, new)));
    let removed = old.services.iter().filter(|old| new.service(&old.spec.name).is_none());

    written.chain(removed).map(|service| &*service.spec.name)
}

/// Returns the id and both versions of each secret and config that differs.
pub(super) fn changed_payloads<'a>(
    old: &'a StackRevision,
    new: &'a StackRevision,
) -> impl Iterator<Item = (&'a str, [u64; 2])> {
    let shared = new
        .payload_versions
        .iter()
        .filter_map(|(id, new)| Some((&**id, [*old.payload_versions.get(id)?, *new])));
    shared.filter(|(_, [old, new])| old != new)
}

pub(super) fn is_same_revision(one: &StackRevision, other: &StackRevision) -> bool {
    changed_services(one, other).next().is_none() && changed_payloads(one, other).next().is_none()
}

pub(crate) fn count_of(spec: &ServiceSpec) -> Option<u64> {
    spec.mode.replicated.as_ref()?.replicas
}

pub(crate) fn with_count(spec: &ServiceSpec, count: Option<u64>) -> Arc<ServiceSpec> {
    let mut spec = spec.clone();
    spec.mode.replicated.iter_mut().for_each(|mode| mode.replicas = count);
    Arc::new(spec)
}
