//! Finds the backup of a node's copy of a volume.

use super::members::MemberVolume;
use swarm_state::{BackupSource, State};
use swarm_types::NodeId;

/// Returns the source with the snapshots of a node's copy. That of a replicated volume may be at
/// another member.
#[must_use]
pub fn backup_of<'a>(state: &'a State, name: &str, node: NodeId) -> Option<&'a BackupSource> {
    if let Some(volume) = MemberVolume::of_copy(state, name, node)
        && volume.is_replicated()
    {
        let saved = state.backups().sources().filter(|source| !source.snapshots.is_empty());
        if let Some(common) = volume.choose_source(saved) {
            return Some(common.as_ref());
        }
    }

    let is_own = |source: &&BackupSource| {
        source.location().is_some_and(|location| location.node == node && location.name == name)
    };
    let sources = state
        .backups()
        .sources()
        .map(|source| &**source)
        .filter(is_own)
        .filter(|source| !source.snapshots.is_empty());

    sources.max_by_key(|source| {
        (!source.is_retired, source.snapshots.last().map(|snapshot| snapshot.time))
    })
}
