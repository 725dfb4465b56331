//! Converts what earlier releases have stored. No other code of the manager knows their formats.
//!
//! For example, release 0.2 restored a volume, and did not note that the replaced copy is the newer
//! one. The state gets that mark when it is loaded, so no prune deletes the copy.
//!
//! Old data arrives in three ways:
//!
//! | Source | Converted by |
//! |---|---|
//! | a snapshot or a backup file | [`State::read_from`], with `convert_object` and `convert_state` |
//! | a log entry, from the disk or from a manager of the last release | [`apply_entry`] |
//! | an object without a field | the function that the field names as its serde default |
//!
//! Invariants:
//! - A conversion changes nothing in its own result, and nothing that this release writes.
//! - A conversion changes no version, and no field that applying checks. So a manager of the last
//!   release, which holds the old form, accepts and rejects the same batches.
//! - The last release reads the result, and gives it the same meaning.
//! - Missing facts give no client more rights, and make no data deletable.

mod audit_groups;
mod backups;
pub mod causes;
mod compose;
mod restores;
mod stack_sources;

pub use backups::unmeasured_usage;
pub use compose::predates_fixed_addresses;

pub(crate) use backups::run_requester;
pub(crate) use restores::unknown_requester;

use crate::{ApplyOutcome, Change, Cluster, Entry, Object, State, Table};
use std::sync::Arc;
use swarm_types::Version;

/// Applies a committed entry, which any release may have written.
pub fn apply_entry(state: &mut State, index: u64, mut entry: Entry) -> ApplyOutcome {
    let mut has_authorless_source = false;
    for change in entry.iter_mut().flat_map(|batch| &mut batch.changes) {
        let Change::Put { object, .. } = change else { continue };
        convert_object(object);
        if let Object::StackRevision(revision) = object {
            has_authorless_source |= stack_sources::lacks_author(revision);
        }
    }

    let outcome = state.apply(index, entry);

    if has_authorless_source {
        stack_sources::trust_sources_of_admins(state);
    }
    if state.changed(Table::Volumes) == index {
        restores::convert(state);
    }
    outcome
}

/// Makes the conversions that need only the object. It must not be in the state yet.
pub(crate) fn convert_object(object: &mut Object) {
    if let Object::AuditRecord(record) = object {
        audit_groups::convert(record);
    }
    causes::add_rollback_targets(object);
    if let Some(converted) = causes::convert(object) {
        *object = converted;
    }
}

/// Makes the conversions that need several objects, once a snapshot has given all of them.
pub(crate) fn convert_state(state: &mut State) {
    add_spec_version(state);
    stack_sources::trust_sources_of_admins(state);
    restores::convert(state);
}

/// A cluster without a `spec_version` counts as changed by its last write. Applying does the same
/// for a log entry.
fn add_spec_version(state: &mut State) {
    let Some(stored) = state.cluster() else { return };
    if stored.spec_version != Version::default() {
        return;
    }

    let converted = Cluster { spec_version: stored.api.version, ..Cluster::clone(stored) };
    state.put(Object::Cluster(Arc::new(converted)));
}
