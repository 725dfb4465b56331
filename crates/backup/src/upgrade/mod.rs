//! Converts what earlier releases have stored in a target, as this program reads it. No other
//! module knows a release.
//!
//! For example, release 0.2 saved the state without an epoch. The survey of such a target still
//! reports an epoch for each state, so the leader has no case for it.
//!
//! The target itself never changes, because a snapshot is named after its contents.

use crate::error::Result;
use swarm_backup_job::Snapshot;
use swarm_engine_settings::IdMapping;
use swarm_protocol::volumes::Entry;
use swarm_types::backups::epochs::TargetClaim;
use swarm_volumes::translate_foreign_ids;

#[cfg(test)]
mod tests;

/// Returns the epoch of the swarm that has saved a state. `claims` are those of its target.
pub(crate) fn read_epoch(state: &Snapshot, claims: &[TargetClaim]) -> u64 {
    if let Some(epoch) = state.epoch {
        return epoch;
    }

    // Release 0.2 stored neither an epoch nor a claim.
    match claims.iter().find(|claim| claim.sequence == 0) {
        // That swarm was upgraded, and has then claimed its target.
        Some(first) => first.epoch,
        // That swarm was lost before an upgrade. Each restored one has a later epoch.
        None => 0,
    }
}

/// Gives an entry of a snapshot the ids that its container sees. `ids` are those of the restoring
/// node.
///
/// Under `userns-remap`, release 0.2 saved the ids of the host. The snapshot does not tell, because
/// the leader that wrote it may have had a later release than the node.
pub(crate) fn convert_entry(entry: &mut Entry, ids: &IdMapping) -> Result {
    translate_foreign_ids(ids, &mut entry.attributes).map_err(|error| error.at(&entry.path))
}
