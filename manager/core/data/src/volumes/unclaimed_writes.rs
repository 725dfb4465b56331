//! Finds the newer copies into which a mount without a claim would write.
//!
//! For example, n1 has returned with the only copy of the last orders in `data`. The service `tool`
//! mounts `data` and lists its target in `swarm.volume.disposable`, so no record binds it. It must
//! avoid n1 until the operator has settled that copy.
//!
//! A mount with a claim avoids such a copy too, also in a global service. `binding` decides that.

use super::{
    mounts::{SlotMount, slot_mounts},
    obstacle::VolumeObstacle,
    records::VolumeRecords,
};
use std::{collections::BTreeMap, iter};
use swarm_state::{State, Task};
use swarm_types::{NodeId, SpecId, claims::DataClaim};

pub fn has_unclaimed_writes(state: &State, spec: SpecId) -> bool {
    slot_mounts(state, spec, 1, None).iter().any(is_unclaimed_write)
}

/// Returns the nodes that the task must avoid, each with its reason.
pub(super) fn find_endangered_copies(
    records: &VolumeRecords<'_>,
    task: &Task,
) -> BTreeMap<NodeId, VolumeObstacle> {
    let mounts = slot_mounts(records.state, task.spec, task.slot, task.node_id);

    let mut endangered = BTreeMap::new();
    for mount in mounts.into_iter().filter(is_unclaimed_write) {
        let Some(volume) = records.get(&mount.name) else { continue };

        for (node, copy) in volume.copies.iter().filter(|(_, copy)| copy.is_newer()) {
            let host = copy.hostname.clone();
            endangered
                .insert(*node, VolumeObstacle::NewerCopy { volume: volume.name.clone(), host });
        }
    }
    endangered
}

/// A label has declared the mount disposable or shared.
fn is_unclaimed_write(data: &SlotMount<'_>) -> bool {
    let mut claims = DataClaim::of_mounts(iter::once(data.mount), data.labels);
    !data.mount.read_only && !claims.any(DataClaim::has_home)
}
