//! Tells which versions of a secret `secret update` has revoked, and which versions a service still
//! follows.

use std::collections::BTreeMap;
use swarm_state::{Service, State, VersionContent};
use swarm_types::{PIN_LABEL, PayloadId, ServiceSpec, deploy::PayloadVersions};

/// Returns the version that takes the place of `number`, if a rotation has revoked that one.
#[must_use]
pub fn rotated_version(state: &State, id: PayloadId, number: u64) -> Option<u64> {
    let rotated = state.versions_of_payload(id).find_map(|stored| match stored.content {
        VersionContent::Current(details) => Some(details.last_rotation),
        VersionContent::Stored(_) => None,
    })?;
    if number >= rotated {
        return None;
    }

    if state.payload_data(id, rotated).is_some() {
        Some(rotated)
    } else {
        Some(state.current_payload_version(id))
    }
}

/// Returns the versions with which `spec` is restored. `replace` returns the successor of each
/// `recorded` version that must not return.
///
/// A service that lags behind that successor keeps its version, and follows as usual. A pin
/// restores the recorded versions.
#[must_use]
pub fn restored_versions(
    state: &State,
    spec: &ServiceSpec,
    recorded: &PayloadVersions,
    replace: impl Fn(PayloadId, u64) -> Option<u64>,
) -> PayloadVersions {
    if spec.labels.contains_key(PIN_LABEL) {
        return recorded.clone();
    }

    let stored = state.service_named(&spec.name).map(|live| live.stable().unwrap_or(&live.current));
    let live = stored
        .iter()
        .flat_map(|stored| stored.spec.task_template.payloads(&stored.payload_versions));
    let live: BTreeMap<_, _> = live.map(|id| (id.payload, id.number)).collect();

    let chosen = spec.task_template.payloads(recorded).map(|id| {
        let successor = replace(id.payload, id.number)
            .map(|number| live.get(&id.payload).map_or(number, |live| number.min(*live)));
        (id.payload.to_string(), successor.unwrap_or(id.number))
    });
    chosen.filter(|(_, number)| *number != 1).collect()
}

/// Makes a service follow again the rotations that it has lost together with a canary. `replace` is
/// that of [`restored_versions`].
pub fn follow_rotations_again(
    state: &State,
    service: &mut Service,
    replace: impl Fn(PayloadId, u64) -> Option<u64>,
) {
    for id in service.current.spec.task_template.payloads(&service.current.payload_versions) {
        let current = state.current_payload_version(id.payload);
        if id.number < current && replace(id.payload, id.number) == Some(current) {
            service.newest_payload_versions.insert(id.payload.to_string(), id.number);
        }
    }
}

/// Beyond this number a service forgets the secrets and configs that it no longer uses. Until then
/// a rollback to them keeps its versions.
const NEWEST_VERSIONS_MAX: usize = 100;

pub(crate) fn raise_newest_versions(
    newest: &mut PayloadVersions,
    versions: &PayloadVersions,
    spec: &ServiceSpec,
) {
    if newest.len() > NEWEST_VERSIONS_MAX {
        *newest = spec
            .task_template
            .payload_ids()
            .filter_map(|id| newest.remove_entry(id.as_str()))
            .collect();
    }

    for (id, number) in versions {
        newest
            .entry(id.clone())
            .and_modify(|newest| *newest = (*newest).max(*number))
            .or_insert(*number);
    }
}
