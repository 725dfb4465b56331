//! Finds the revisions that a rollback has left. Only a client that names one returns to it.
//!
//! For example, revisions 1 and 2 have succeeded, and revision 3 is a rollback to 1. That leaves
//! revision 2, whether or not the rollback succeeds.

use std::collections::BTreeSet;
use swarm_state::{ServiceRevision, StoredSpec};
use swarm_types::deploy::Revision;

/// Returns their numbers. A rollback that has been left itself leaves nothing, so the return to a
/// left revision makes that a target again.
pub(crate) fn left_revisions<'a>(
    newest_first: impl Iterator<Item = &'a Revision>,
) -> BTreeSet<u64> {
    let mut left = BTreeSet::new();
    let mut restored = u64::MAX;
    for revision in newest_first {
        if revision.number > restored {
            left.insert(revision.number);
        } else if let Some(number) = revision.restores {
            restored = number;
        }
    }

    left
}

/// Whether a service has had a matching spec, and has left each revision with one.
pub(crate) fn has_left_spec(
    newest_first: &[ServiceRevision],
    matches: impl Fn(&StoredSpec) -> bool,
) -> bool {
    let left = left_revisions(newest_first.iter().map(|revision| &revision.api));
    let (abandoned, kept): (Vec<_>, Vec<_>) =
        newest_first.iter().partition(|revision| left.contains(&revision.api.number));

    abandoned.iter().any(|revision| matches(&revision.stored))
        && !kept.iter().any(|revision| matches(&revision.stored))
}
