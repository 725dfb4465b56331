//! Creates the records that tasks wait for, and bounds the records that no task uses.
//!
//! For example, the operator fills the volume `data` on n2, and then creates `db`. The task waits
//! while the leader asks all nodes for that name. The new record then leads it to n2.

use super::{
    mounts::slot_data,
    records::{COPIES_MAX, VolumeRecords},
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_specs::predicates::is_unplaced;
use swarm_state::{Change, CopyState, Object, State, Task, Volume, VolumeCopy};
use swarm_types::{NodeId, Timestamp, claims::is_bind_path};

/// The next search takes the further names.
const SEARCHED_NAMES_MAX: usize = 256;
/// A sticky service still finds a volume whose record was dropped, while its node is up.
pub const UNUSED_RECORDS_MAX: usize = 10_000;

#[must_use]
pub fn awaits_volume_search(task: &Task) -> bool {
    is_unplaced(task) && task.status.is_searching_volumes()
}

/// Returns the names that the leader must look up on all nodes.
#[must_use]
pub fn volumes_to_search(state: &State) -> Vec<String> {
    let names = state
        .tasks()
        .filter(|task| awaits_volume_search(task))
        .flat_map(|task| slot_data(state, task.spec, task.slot));
    let names: BTreeSet<String> =
        names.filter(|name| !is_bind_path(name) && state.volumes().named(name).is_none()).collect();
    names.into_iter().take(SEARCHED_NAMES_MAX).collect()
}

/// Records each of the `names`, with the nodes that reported it. The records know no move, so a
/// node rejects the source of one.
#[must_use]
pub fn record_search(
    state: &State,
    names: &[String],
    reports: &BTreeMap<NodeId, Vec<String>>,
) -> Vec<Change> {
    let mut records = VolumeRecords::new(state);

    for name in names.iter().filter(|name| state.volumes().named(name).is_none()) {
        let nodes = reports
            .iter()
            .filter(|(_, present)| present.contains(name))
            .filter_map(|(id, _)| state.node(*id));
        records.edit(name).copies = nodes
            .take(COPIES_MAX)
            .map(|node| (node.id(), VolumeCopy::new(node, CopyState::InUse, Timestamp::default())))
            .collect();
    }

    records.changes()
}

/// Deletes the unused records that name no node or exceed the limit. The stack with the most
/// records loses its oldest ones, so no deployer can displace those of a smaller stack.
#[must_use]
pub fn prune_volume_records(state: &State) -> Vec<Change> {
    let volumes = state.volumes();
    if volumes.iter().len() <= UNUSED_RECORDS_MAX && volumes.iter().all(|volume| names_node(volume))
    {
        return Vec::new();
    }

    let slots = state
        .tasks()
        .map(|task| (task.spec, task.slot))
        .chain(state.services().map(|service| (service.current.template, 1)));
    let used: BTreeSet<String> =
        slots.flat_map(|(spec, slot)| slot_data(state, spec, slot)).collect();

    // Only the record tells which slot an anonymous volume belongs to.
    let has_slot = |volume: &Volume| {
        volume.anonymous.as_ref().is_some_and(|own| state.service(own.service_id).is_some())
    };
    let unused = volumes.iter().filter(|volume| {
        volume.move_id.is_none() && !used.contains(&volume.name) && !has_slot(volume)
    });
    let (empty, mut unused): (Vec<&Arc<Volume>>, Vec<_>) =
        unused.partition(|volume| !names_node(volume));

    // Within its stack, a record with a newer copy ranks first, then a pinned one, then a recent one.
    unused.sort_by_key(|volume| {
        let has_newer_copy = volume.copies.values().any(VolumeCopy::is_newer);
        (&volume.stack, !has_newer_copy, !volume.is_pinned, Reverse(volume.version))
    });
    let mut ranked: Vec<_> = unused
        .chunk_by(|a, b| a.stack == b.stack)
        .flat_map(|of_stack| of_stack.iter().enumerate())
        .collect();
    ranked.sort_by_key(|(rank, _)| *rank);

    let surplus = ranked.into_iter().skip(UNUSED_RECORDS_MAX).map(|(_, volume)| *volume);
    surplus.chain(empty).map(|volume| Change::delete(&Object::Volume(Arc::clone(volume)))).collect()
}

fn names_node(volume: &Volume) -> bool {
    !volume.copies.is_empty() || !volume.image_homes.is_empty()
}
