//! Adds and deletes versions, and makes one current. Each change also writes the current version,
//! so concurrent ones conflict.

use std::{collections::BTreeMap, sync::Arc};
use swarm_state::{Change, CurrentVersion, Key, Object, PayloadVersion, State, VersionContent};
use swarm_types::{Payload, PayloadId, PayloadObject, PayloadSpec, PayloadVersionId, Timestamp};

/// Stores data as a version that is not current yet, and returns its number. The data of the
/// current version causes no change.
///
/// Another object of the same batch must name the version, because the leader deletes unused ones.
#[must_use]
pub fn stage_payload(state: &State, id: PayloadId, data: &Payload) -> (u64, Vec<Change>) {
    let (current, details) = current_version(state, id);
    if state.payload(id).is_none_or(|spec| spec.data == *data) {
        return (current, Vec::new());
    }

    let content = VersionContent::Stored(data.clone());
    // A deployment that is tried again gets the same number, so it keeps the tasks that already
    // have the data.
    let staged = state
        .versions_of_payload(id)
        .find(|stored| stored.id.number > current && stored.content == content);
    let number = staged.map_or(details.number_max + 1, |staged| staged.id.number);

    let details = CurrentVersion { number_max: details.number_max.max(number), ..details };
    let changes = vec![
        put_version(state, id, current, VersionContent::Current(details)),
        put_version(state, id, number, content),
    ];
    (number, changes)
}

/// Returns `None` if the version is not stored, and no changes if it is current.
#[must_use]
pub fn make_payload_current(
    state: &State,
    id: PayloadId,
    number: u64,
    now: Timestamp,
) -> Option<Vec<Change>> {
    let data = state.payload_data(id, number)?;
    if number == state.current_payload_version(id) {
        return Some(Vec::new());
    }

    let object = match state.secret(id.into()) {
        Some(secret) => Object::Secret(with_data(secret, data, now)),
        None => Object::Config(with_data(state.config(id.into())?, data, now)),
    };
    let switch = switch_version(state, id, number, |_| {});
    Some(std::iter::once(Change::update(object)).chain(switch).collect())
}

/// Keeps the stored data as a former version, and returns the number of a new current one. The same
/// batch must write the new data.
///
/// A secret without a hold is *rotated*: its client deploys nothing, so no rollback of a deployment
/// undoes the change.
#[must_use]
pub fn replace_payload_data(
    state: &State,
    id: PayloadId,
    held_since: Option<Timestamp>,
) -> (u64, Vec<Change>) {
    let number = current_version(state, id).1.number_max + 1;
    let is_rotation = held_since.is_none() && state.secret(id.into()).is_some();
    let describe = |details: &mut CurrentVersion| {
        details.held_since = held_since;
        if is_rotation {
            details.last_rotation = number;
        }
    };

    (number, switch_version(state, id, number, describe))
}

/// Returns the changes that accompany the removal of a secret or config.
#[must_use]
pub fn remove_payload_versions(state: &State, id: PayloadId) -> Vec<Change> {
    state.versions_of_payload(id).map(delete_version).collect()
}

/// Deletes the versions that no template and no revision names. A writer takes a number only from
/// one of those or from the current version, or else it writes that version. The deletion therefore
/// needs no guard.
pub(super) fn delete_unused_versions(state: &State) -> impl Iterator<Item = Change> {
    let is_orphan = |stored: &&Arc<PayloadVersion>| state.payload(stored.id.payload).is_none();
    let former = state
        .payload_versions()
        .filter(|stored| matches!(stored.content, VersionContent::Stored(_)) && !is_orphan(stored));
    let mut unused: BTreeMap<_, _> = former.map(|stored| (stored.id, stored)).collect();

    let of_templates =
        state.specs().flat_map(|spec| spec.template.payloads(&spec.payload_versions));
    let revisions = state
        .services()
        .flat_map(|service| state.former_revisions(service.id))
        .map(|revision| &revision.stored);
    let of_revisions =
        revisions.flat_map(|stored| stored.spec.task_template.payloads(&stored.payload_versions));
    let of_stacks = state.stacks().revisions().flat_map(|revision| {
        let own = revision.payload_versions.iter().filter_map(|(id, number)| {
            Some(PayloadVersionId { payload: id.parse().ok()?, number: *number })
        });
        own.chain(
            revision
                .services
                .iter()
                .flat_map(|service| service.spec.task_template.payloads(&service.payload_versions)),
        )
    });
    for id in of_templates.chain(of_revisions).chain(of_stacks) {
        unused.remove(&id);
    }

    state.payload_versions().filter(is_orphan).chain(unused.into_values()).map(delete_version)
}

pub(super) fn current_version(state: &State, id: PayloadId) -> (u64, CurrentVersion) {
    let stored = state.versions_of_payload(id).find_map(|stored| match stored.content {
        VersionContent::Current(details) => Some((stored.id.number, details)),
        VersionContent::Stored(_) => None,
    });
    stored.unwrap_or((1, CurrentVersion::FIRST))
}

fn switch_version(
    state: &State,
    id: PayloadId,
    number: u64,
    edit: impl FnOnce(&mut CurrentVersion),
) -> Vec<Change> {
    let Some(spec) = state.payload(id) else { return Vec::new() };

    let (former, details) = current_version(state, id);
    let mut details =
        CurrentVersion { number_max: details.number_max.max(number), held_since: None, ..details };
    edit(&mut details);

    vec![
        put_version(state, id, former, VersionContent::Stored(spec.data.clone())),
        put_version(state, id, number, VersionContent::Current(details)),
    ]
}

fn put_version(state: &State, payload: PayloadId, number: u64, content: VersionContent) -> Change {
    let id = PayloadVersionId { payload, number };
    let version = state.version(Key::PayloadVersion(id)).unwrap_or_default();
    let limited_author = state.payload_version(id).and_then(|stored| stored.limited_author.clone());
    Change::update(Object::PayloadVersion(Arc::new(PayloadVersion {
        id,
        version,
        content,
        limited_author,
    })))
}

fn delete_version(stored: &Arc<PayloadVersion>) -> Change {
    Change::delete(&Object::PayloadVersion(Arc::clone(stored)))
}

fn with_data<Id: Copy>(
    object: &PayloadObject<Id>,
    data: &Payload,
    now: Timestamp,
) -> Arc<PayloadObject<Id>> {
    Arc::new(PayloadObject {
        updated_at: now,
        spec: PayloadSpec { data: data.clone(), ..object.spec.clone() },
        ..*object
    })
}
