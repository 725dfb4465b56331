//! Checks the rules of local data in the world with all features.
//!
//! 1. Neither the sticky volume nor that of a service without labels has two running writers.
//! 2. The writer of each finds all writes, so no task starts empty while its data exists.
//! 3. No prune removes the newest copy.
//! 4. Nothing changes a newer copy until the operator settles it.

use crate::host::volumes::SimulatedVolumes;
use swarm_state::{CopyState, State, VolumeCopy};
use swarm_types::{NodeId, claims::CopyCondition};

pub(crate) const STICKY_VOLUME: &str = "data";
pub(crate) const UNLABELLED_VOLUME: &str = "notes";
pub(crate) const UNLABELLED: &str = "shop_notes";

/// Follows what the managers know of the volume of the service without labels.
#[derive(Default)]
pub(crate) struct PlacementTrace {
    /// The node has yet to report the first write. If it fails now, the task may start elsewhere.
    is_reported_empty: bool,
}

pub(crate) struct DataWorld<'a> {
    pub(crate) newest: &'a State,
    pub(crate) volumes: &'a SimulatedVolumes,
}

/// Lets each writer write once.
pub(crate) fn check_data(
    world: &DataWorld<'_>,
    placements: &mut PlacementTrace,
) -> Result<(), String> {
    world.volumes.check_newer_copies()?;
    write_sticky(world.volumes, STICKY_VOLUME)?;
    write_unlabelled(world, placements)
}

/// Lets the only writer of a sticky volume write once.
pub(crate) fn write_sticky(volumes: &SimulatedVolumes, name: &str) -> Result<(), String> {
    match volumes.writers(name)[..] {
        [] => Ok(()),
        [(node, task)] => volumes.write(name, node, task),
        ref writers => Err(format!("the sticky volume {name} has several writers: {writers:?}")),
    }
}

/// Whether the service without labels has written, and its node has reported the files.
pub(crate) fn has_reported_files(world: &DataWorld<'_>) -> bool {
    find_written_copy(world)
        .is_some_and(|copy| copy.condition == CopyCondition::Present && !copy.is_blank)
}

/// A container behind a partition may start without a report, or run on an empty volume beside its
/// successor. It gets no requests, so it writes nothing.
fn write_unlabelled(world: &DataWorld<'_>, placements: &mut PlacementTrace) -> Result<(), String> {
    if let Some(copy) = find_written_copy(world) {
        placements.is_reported_empty = copy.is_blank || copy.condition == CopyCondition::Empty;
    }

    let mut writers = world.volumes.writers(UNLABELLED_VOLUME);
    writers.retain(|(node, _)| find_used_copy(world.newest, *node).is_some());
    let last_node = world.volumes.last_written_node(UNLABELLED_VOLUME);

    match writers[..] {
        [] => Ok(()),
        [(node, _)] if placements.is_reported_empty && last_node != Some(node) => {
            world.volumes.overwrite(UNLABELLED_VOLUME, node);
            Ok(())
        }
        [(node, task)] => world.volumes.write(UNLABELLED_VOLUME, node, task),
        _ => Err(format!("the volume {UNLABELLED_VOLUME} has several writers: {writers:?}")),
    }
}

/// Returns the copy with the last write, while the slot has it.
fn find_written_copy<'a>(world: &DataWorld<'a>) -> Option<&'a VolumeCopy> {
    let node = world.volumes.last_written_node(UNLABELLED_VOLUME)?;
    find_used_copy(world.newest, node)
}

/// Returns the copy on the node, if the slot of the service without labels has started on it.
fn find_used_copy(state: &State, node: NodeId) -> Option<&VolumeCopy> {
    let copy = state.volumes().named(UNLABELLED_VOLUME)?.copies.get(&node)?;
    let is_used = copy.state == CopyState::InUse && copy.has_slot(UNLABELLED, 1);
    is_used.then_some(copy)
}
