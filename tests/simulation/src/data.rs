//! Checks the rules of local data in the world with all features.
//!
//! 1. The sticky volume never has two running writers.
//! 2. Its writer finds all writes. A service without the label leaves only a node that cannot run
//!    it, and the state names the left copy.
//! 3. No prune removes the newest copy.
//! 4. Nothing changes a newer copy until the operator settles it.

use crate::host::volumes::SimulatedVolumes;
use swarm_state::{CopyState, Key, State};
use swarm_types::{Availability, NodeId, NodeState, TaskId, TaskState, Version};

pub(crate) const STICKY_VOLUME: &str = "data";
pub(crate) const UNLABELLED_VOLUME: &str = "notes";
pub(crate) const UNLABELLED: &str = "shop_notes";

/// Follows the placements of the service without the label.
#[derive(Default)]
pub(crate) struct PlacementTrace {
    previous: State,
    /// The node of the last placement, and its version before that. The planner has seen no other
    /// version while the node keeps it.
    home: Option<(NodeId, Version)>,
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
    check_placements(world, placements)?;
    world.volumes.check_newer_copies()?;
    write_sticky(world.volumes, STICKY_VOLUME)?;
    world
        .volumes
        .writers(UNLABELLED_VOLUME)
        .into_iter()
        .try_for_each(|(node, task)| write_unlabelled(world, node, task))
}

/// Lets the only writer of a sticky volume write once.
pub(crate) fn write_sticky(volumes: &SimulatedVolumes, name: &str) -> Result<(), String> {
    match volumes.writers(name)[..] {
        [] => Ok(()),
        [(node, task)] => volumes.write(name, node, task),
        ref writers => Err(format!("the sticky volume {name} has several writers: {writers:?}")),
    }
}

/// A container behind a partition may run beside its successor, or start without a report. It gets
/// no requests, so it writes nothing.
fn write_unlabelled(world: &DataWorld<'_>, node: NodeId, task: TaskId) -> Result<(), String> {
    let is_named = |left: NodeId| {
        let copy = world
            .newest
            .volumes()
            .named(UNLABELLED_VOLUME)
            .and_then(|volume| volume.copies.get(&left));
        copy.is_some_and(|copy| copy.is_left_by(UNLABELLED, Some(1)))
    };
    match world.volumes.last_written_node(UNLABELLED_VOLUME) {
        _ if !has_started_on(world.newest, node) => {}
        Some(left) if left != node && is_named(left) => {
            world.volumes.overwrite(UNLABELLED_VOLUME, node)
        }
        _ => world.volumes.write(UNLABELLED_VOLUME, node, task)?,
    }
    Ok(())
}

fn has_started_on(state: &State, node: NodeId) -> bool {
    let copy = state.volumes().named(UNLABELLED_VOLUME).and_then(|volume| volume.copies.get(&node));
    copy.is_some_and(|copy| copy.state == CopyState::InUse && copy.has_slot(UNLABELLED, 1))
}

/// The service reserves nothing, so each ready and active node can run it.
fn check_placements(
    &DataWorld { newest: state, volumes, .. }: &DataWorld<'_>,
    placements: &mut PlacementTrace,
) -> Result<(), String> {
    if placements.previous.applied() == state.applied() {
        return Ok(());
    }
    let before = std::mem::replace(&mut placements.previous, state.clone());
    let service = state.service_named(UNLABELLED).ok_or("the service without the label is gone")?;
    let usable_home = placements.home.filter(|&(id, version)| {
        let is_usable = state.node(id).map(|node| &node.api).is_some_and(|node| {
            node.status.state == NodeState::Ready
                && node.spec.availability == Availability::Active
                && !node.description.engine.unresponsive
        });
        let has_newest_copy =
            has_started_on(&before, id) && volumes.last_written_node(UNLABELLED_VOLUME) == Some(id);
        is_usable && has_newest_copy && state.version(Key::Node(id)) == Some(version)
    });
    for task in
        state.tasks_of_service(service.id).filter(|task| task.status.state >= TaskState::Assigned)
    {
        let Some(node) =
            task.node_id.filter(|_| before.task(task.id).is_none_or(|old| old.node_id.is_none()))
        else {
            continue;
        };
        if let Some((home, _)) = usable_home.filter(|(home, _)| *home != node) {
            return Err(format!(
                "task {} was placed on node {node}, although node {home} has its data and can run it",
                task.id
            ));
        }
        placements.home = before.version(Key::Node(node)).map(|version| (node, version));
    }
    Ok(())
}
