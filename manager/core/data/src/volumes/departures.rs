//! Decides whether a move can bring a copy to the slot that has left it, and advises accordingly.
//!
//! For example, `web.2` has left `data` on n1, and runs on n2. A move replaces the copy on n2, so it
//! is refused if `web.1` uses that copy too. The operator can then only save the old files.

use super::{
    commands::{VolumeError, require_no_sibling},
    records::VolumeRecords,
};
use swarm_specs::predicates::is_node_gone;
use swarm_state::{Departure, Node, State, Volume, VolumeCopy};
use swarm_types::{NodeId, claims::is_bind_path};

/// Refuses to replace the copy on `target` with that on `source`, unless a slot has left `source`,
/// and no other slot of its service uses either copy.
pub fn require_replaceable_copy(
    volume: &Volume,
    source: NodeId,
    target: &Node,
) -> Result<(), VolumeError> {
    let Some(present) = volume.copies.get(&target.id()) else { return Ok(()) };

    if !is_of_left_slot(&volume.copies[&source], present) {
        let node = target.api.description.hostname.clone();
        return Err(VolumeError::Occupied { volume: volume.name.clone(), node });
    }

    require_no_sibling(volume, source, target)
}

/// Whether a slot has left `source`, and no other slot of its service has started on `target`.
fn is_of_left_slot(source: &VolumeCopy, target: &VolumeCopy) -> bool {
    let Some(left) = &source.left_by else { return false };

    let started = target.slots.get(&left.service);
    started.is_none_or(|slots| slots.iter().all(|slot| Some(*slot) == left.slot))
}

/// Returns the cause and the advice for the copy on `node`.
pub(super) fn explain_departure(
    records: &VolumeRecords<'_>,
    volume: &Volume,
    node: NodeId,
    left: &Departure,
) -> (String, String) {
    let Departure { service, slot, .. } = left;
    let task = match slot {
        Some(slot) => format!("{service}.{slot}"),
        // The doctor would capitalize a bare name.
        None => format!("a task of {service}"),
    };

    let cause = format!(
        "{task} starts on another node without the data in {}, which stays on node {}",
        volume.name, volume.copies[&node].hostname
    );
    (cause, advise_on_departure(records, volume, node, left))
}

fn advise_on_departure(
    records: &VolumeRecords<'_>,
    volume: &Volume,
    node: NodeId,
    left: &Departure,
) -> String {
    let state = records.state;
    let name = &volume.name;
    let host = &volume.copies[&node].hostname;
    let forget = format!("`swarm volume forget --node {host} {name}`");

    if is_bind_path(name) || records.is_plugin_volume(name) {
        return format!("copy the files if the task needs them, and then run {forget}");
    }
    // No command can read from a removed node.
    if state.node(node).is_none() {
        return format!(
            "copy the files from the disk of the removed node if the task needs them, \
             and then run {forget}"
        );
    }

    let start = if is_node_gone(state, node) { "start that node and " } else { "" };
    match find_move_target(records, volume, node, left) {
        Some(target) => format!(
            "{start}bring it to the task with `swarm volume move --from {host} {name} {}`, \
             or give it up with {forget}",
            target.api.description.hostname
        ),
        // Other replicas use one of the copies, or the slot has none any more.
        None => format!(
            "{start}save the files with `swarm volume export --node {host} -o FILE {name}` if you \
             need them, and then run {forget}"
        ),
    }
}

/// Returns the node to which a move can bring the copy that a slot has left on `source`.
#[must_use]
pub fn find_return_target<'a>(state: &'a State, name: &str, source: NodeId) -> Option<&'a Node> {
    let volume = state.volumes().named(name)?;
    let left = volume.copies.get(&source)?.left_by.as_ref()?;
    find_move_target(&VolumeRecords::new(state), volume, source, left)
}

fn find_move_target<'a>(
    records: &VolumeRecords<'a>,
    volume: &Volume,
    source: NodeId,
    left: &Departure,
) -> Option<&'a Node> {
    let state = records.state;
    let name = &volume.name;
    if is_bind_path(name) || records.is_plugin_volume(name) || state.node(source).is_none() {
        return None;
    }

    let target: &Node = state.node(find_present_copy(volume, source, left)?)?;
    if require_replaceable_copy(volume, source, target).is_ok() { Some(target) } else { None }
}

/// Returns the node of the copy that the slot has taken in place of that on `source`.
fn find_present_copy(volume: &Volume, source: NodeId, left: &Departure) -> Option<NodeId> {
    let has_task = |copy: &VolumeCopy| match left.slot {
        Some(slot) => copy.has_slot(&left.service, slot),
        None => copy.slots.contains_key(&left.service),
    };

    let (node, _) =
        volume.current_copies().find(|(node, copy)| *node != source && has_task(copy))?;
    Some(node)
}
