//! Reads from the state whether this swarm may write to its target. `ownership` changes that.

use swarm_state::{BackupSettings, State, TargetOwnership};
use swarm_types::{NodeId, NodeState, backups::status::BackupTargetOwner};

/// Returns the owner by the last survey, or `None` if the swarm does not try to write the target.
#[must_use]
pub fn target_owner(state: &State, settings: &BackupSettings) -> Option<BackupTargetOwner> {
    if settings.enabled_at.is_none() || state.is_rehearsal() {
        return None;
    }

    if !awaited_managers(state, &settings.ownership).is_empty() {
        return Some(BackupTargetOwner::OtherSwarm);
    }

    let TargetOwnership { claim, lost_to, .. } = &settings.ownership;
    Some(match (lost_to, claim) {
        (Some(_), _) => BackupTargetOwner::OtherSwarm,
        (None, Some(claim)) if claim.epoch == epoch_of(state) => BackupTargetOwner::ThisSwarm,
        (None, _) => BackupTargetOwner::Pending,
    })
}

/// Returns the former managers that the operator must remove before a restored swarm uses the
/// target. The workers do not count, because only a manager writes there.
#[must_use]
pub fn awaited_managers(state: &State, ownership: &TargetOwnership) -> Vec<NodeId> {
    // `swarm backup enable` has taken the target over, or has claimed another one.
    if ownership.claim.as_ref().is_some_and(|claim| claim.epoch == epoch_of(state)) {
        return Vec::new();
    }

    // A host that has a session here is a node of this swarm. One that is down may only be cut off.
    let may_run_elsewhere =
        |id: &NodeId| state.node(*id).is_some_and(|node| node.api.status.state != NodeState::Ready);
    ownership.former_managers.iter().copied().filter(may_run_elsewhere).collect()
}

pub(super) fn epoch_of(state: &State) -> u64 {
    state.cluster().map_or(0, |cluster| cluster.epoch)
}
