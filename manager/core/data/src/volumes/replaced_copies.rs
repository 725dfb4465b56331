//! Decides whether a replaced copy is older or newer than the data that has taken its place.
//!
//! For example, n1 dies at noon, and `data` returns on n2 from the backup of the night. The copy on
//! n1 is *newer*: only it has the writes of the morning. It is a problem, and no prune, move or
//! removal deletes it, until the operator adopts it or gives it up.
//!
//! | Its slots continue with | The copy is |
//! |---|---|
//! | all its files, after a move | older |
//! | a backup, an empty volume, or files that the operator has adopted | newer |
//!
//! An older copy becomes a newer one if its successor is lost, and no later backup or later copy
//! replaces that.

use super::{
    commands::{VolumeError, find_replaced_copies},
    global_copies::find_global_owner,
    mounts::slot_mounts,
    records::{COPIES_MAX, VolumeRecords},
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_specs::predicates::is_node_gone;
use swarm_state::{
    Change, Cluster, CopyReplacement, CopyState, Node, Object, ReplacingData, State, Volume,
    VolumeCopy,
};
use swarm_types::{
    NodeId, NodeState, Timestamp,
    claims::{CopyCondition, is_bind_path},
    volumes::replaced_volume_name,
};

/// A former node that never connects to a restored swarm is down within this time.
const RESTORE_SILENCE_MAX: Duration = Duration::from_secs(600);

/// Notes what takes the place of the current copy on `node`. Every command that replaces a copy
/// calls this while that copy is still current.
pub fn record_replacement(
    state: &State,
    volume: &mut Volume,
    node: NodeId,
    by: ReplacingData,
    successor: Option<NodeId>,
    now: Timestamp,
) {
    let Some(copy) = volume.copies.get_mut(&node) else { return };
    if copy.state == CopyState::Kept {
        return;
    }

    // The node no longer reports a first file in it.
    copy.is_blank = false;

    let replacement = CopyReplacement { at: now, by, successor, is_settled: false };
    copy.replacement = Some(match copy.condition {
        CopyCondition::Unchecked | CopyCondition::Present => replacement,
        // Its node has seen a replacement that the restored state lacks. The node cannot tell a
        // move from a restore, after which this copy had the only one of its last writes.
        CopyCondition::Superseded(at) => {
            CopyReplacement { at, by: ReplacingData::OtherFiles, ..replacement }
        }
        // It has no files.
        CopyCondition::Lost | CopyCondition::Empty | CopyCondition::Exempt => {
            CopyReplacement { is_settled: true, ..replacement }
        }
    });

    // The sources of earlier moves were harmless only because this copy had all their writes.
    let is_lost = copy.condition == CopyCondition::Lost || is_node_gone(state, node);
    let continued_from = match by {
        ReplacingData::Backup(taken_at) => Some(taken_at),
        ReplacingData::OtherFiles => {
            successor.and_then(|source| find_move_time(state, volume, source, node))
        }
        ReplacingData::Move | ReplacingData::EmptyVolume => None,
    };

    let replacements = volume.copies.values_mut().filter_map(|copy| copy.replacement.as_mut());
    for earlier in replacements.filter(|earlier| earlier.successor == Some(node)) {
        earlier.successor = successor;

        let is_in_new_data = continued_from.is_some_and(|at| at >= earlier.at);
        if is_lost && earlier.by == ReplacingData::Move && !is_in_new_data {
            earlier.by = by;
        }
    }
}

/// Returns when the data has moved from `source`, if that copy is a predecessor of the one on `node`.
/// The host of `source` may have had another id then.
fn find_move_time(
    state: &State,
    volume: &Volume,
    source: NodeId,
    node: NodeId,
) -> Option<Timestamp> {
    let of_host = match volume.copies.get(&source) {
        Some(own) => Some(own),
        None => find_copy_of_former_node(state, volume, state.node(source)?),
    };
    let kept = of_host.filter(|copy| copy.state == CopyState::Kept)?;

    match kept.replacement? {
        CopyReplacement { at, by: ReplacingData::Move, successor: Some(successor), .. }
            if successor == node =>
        {
            Some(at)
        }
        _ => None,
    }
}

/// Handles the report that the copy on `node` has moved away after the backup of a restored state.
/// It may have moved back to one of its sources, which this state takes for a leftover.
pub(super) fn record_unknown_move(volume: &mut Volume, node: NodeId) {
    for earlier in volume.copies.values_mut().filter_map(|copy| copy.replacement.as_mut()) {
        if earlier.successor == Some(node) && earlier.by == ReplacingData::Move {
            earlier.by = ReplacingData::OtherFiles;
        }
    }
}

/// Ends the problem of the copy on `node`, and its protection.
pub(super) fn settle_copy(volume: &mut Volume, node: NodeId) {
    if let Some(copy) = volume.copies.get_mut(&node)
        && let Some(replacement) = &mut copy.replacement
    {
        replacement.is_settled = true;
    }
}

/// Gives a record to `NAME.replaced.ATTEMPT`, if `target` has put a newer copy there. A service may
/// mount that volume to fetch its data. The record ends when the node reports it as missing.
pub fn record_set_aside(
    records: &mut VolumeRecords<'_>,
    name: &str,
    target: &Node,
    attempt: u64,
    now: Timestamp,
) {
    let state = records.state;
    let Some(volume) = records.get(name) else { return };
    let present =
        volume.copies.get(&target.id()).or_else(|| find_copy_of_former_node(state, volume, target));
    let Some(present) = present.filter(|copy| copy.is_newer()) else { return };

    let stack = volume.stack.clone();
    let copy = VolumeCopy {
        replacement: present.replacement,
        ..VolumeCopy::new(target, CopyState::InUse, now)
    };

    let set_aside = records.edit(&replaced_volume_name(name, attempt));
    set_aside.stack = stack;
    set_aside.copies.insert(target.id(), copy);
}

/// Refuses to return to a copy that is older than the current data. The operator may overrule that.
///
/// # Errors
/// [`VolumeError::OlderCopy`] says since when the copy lacks the writes.
/// [`VolumeError::UnknownAge`] is for a copy that a restored swarm has found, and for its rivals.
pub fn require_not_older(state: &State, name: &str, node: &Node) -> Result<(), VolumeError> {
    let Some(volume) = state.volumes().named(name) else { return Ok(()) };
    let copy =
        volume.copies.get(&node.id()).or_else(|| find_copy_of_former_node(state, volume, node));
    let unknown_age = VolumeError::UnknownAge {
        volume: name.to_owned(),
        node: node.api.description.hostname.clone(),
    };

    let copy = match copy {
        Some(copy) if needs_consent(volume, copy) => copy,
        _ if has_found_rival(volume, copy) => return Err(unknown_age),
        _ => return Ok(()),
    };
    if is_found_after_restore(copy) {
        return Err(unknown_age);
    }

    let since = match (copy.replacement, copy.condition) {
        (Some(CopyReplacement { at, .. }), _) | (None, CopyCondition::Superseded(at)) => {
            to_whole_seconds(at).to_string()
        }
        (None, _) => "it was replaced".to_owned(),
    };
    Err(VolumeError::OlderCopy { volume: name.to_owned(), node: copy.hostname.clone(), since })
}

/// Refuses files without a record in place of data that is intact and within reach. The operator
/// may overrule that.
///
/// # Errors
/// [`VolumeError::UnknownAge`], or why `from` selects no copy.
pub fn require_known_age(
    state: &State,
    name: &str,
    node: &Node,
    from: &str,
) -> Result<(), VolumeError> {
    let Some(volume) = state.volumes().named(name) else { return Ok(()) };
    if volume.copies.contains_key(&node.id())
        || find_copy_of_former_node(state, volume, node).is_some()
    {
        return Ok(());
    }

    let replaces_live_data = find_replaced_copies(state, name, node, from)?.into_iter().any(|id| {
        let copy = &volume.copies[&id];
        let has_files = matches!(copy.condition, CopyCondition::Unchecked | CopyCondition::Present);
        copy.state == CopyState::InUse && has_files && is_connected(state, id)
    });
    if replaces_live_data {
        let node = node.api.description.hostname.clone();
        return Err(VolumeError::UnknownAge { volume: name.to_owned(), node });
    }

    Ok(())
}

fn needs_consent(volume: &Volume, copy: &VolumeCopy) -> bool {
    if copy.state != CopyState::Kept {
        return matches!(copy.condition, CopyCondition::Superseded(_));
    }

    match copy.replacement {
        // The data has moved away, and only one node can have been the target.
        Some(_) if is_found_after_restore(copy) => {
            let candidates = volume.copies.values().filter(|other| other.is_newer()).count();
            candidates > 1 || !volume.copies.values().any(has_moved_away)
        }
        // The operator has preferred other files once, and they may be the newer ones.
        Some(own) if own.by == ReplacingData::OtherFiles => true,
        // Of several copies that are newer than the current one, only the last is the newest.
        Some(own) if copy.is_newer() => {
            let mut others = volume.copies.values().filter_map(|other| other.replacement);
            others.any(|other| {
                other.successor == own.successor && other.at > own.at && other.by == own.by
            })
        }
        _ => true,
    }
}

/// Whether a restored swarm has found another copy than `own`, to which the data may have moved.
fn has_found_rival(volume: &Volume, own: Option<&VolumeCopy>) -> bool {
    !own.is_some_and(is_found_after_restore) && volume.copies.values().any(is_found_after_restore)
}

/// A host that joins again is a new node with the former host name. Returns its latest copy.
fn find_copy_of_former_node<'v>(
    state: &State,
    volume: &'v Volume,
    node: &Node,
) -> Option<&'v VolumeCopy> {
    let of_host = volume.copies.iter().filter(|(id, copy)| {
        copy.hostname == node.api.description.hostname && !is_connected(state, **id)
    });
    of_host.map(|(_, copy)| copy).max_by_key(|copy| copy.recorded_at)
}

/// Looks for the moves that the state of a cluster may lack after the operator has forced it on
/// the node `own`.
///
/// For example, `data` moves from the manager n1 to n2 on Tuesday, and n1 returns to its snapshot of
/// Monday. Neither the state nor the disk of n1 knows the move, so only the files on n2 reveal it.
#[must_use]
pub fn start_copy_search(state: &State, own: NodeId) -> Vec<Change> {
    if state.volumes().iter().next().is_none() {
        return Vec::new();
    }

    // The data may also have moved back to a node that has a kept copy of it.
    let mut records = VolumeRecords::new(state);
    for volume in state.volumes().iter().filter(|volume| volume.copies.contains_key(&own)) {
        record_unknown_move(records.edit(&volume.name), own);
    }

    let nodes = state.nodes().map(|node| node.id()).collect();
    records.changes().into_iter().chain(store_unsearched_nodes(state, nodes)).collect()
}

/// Notes that the [search](start_copy_search) has the response of `node`.
#[must_use]
pub fn end_copy_search(state: &State, node: NodeId) -> Option<Change> {
    // A node that went down meanwhile has not responded.
    if !is_connected(state, node) {
        return None;
    }

    let mut remaining = state.cluster()?.unsearched_nodes.clone();
    remaining.retain(|id| *id != node && state.node(*id).is_some());
    store_unsearched_nodes(state, remaining)
}

fn store_unsearched_nodes(state: &State, unsearched_nodes: Vec<NodeId>) -> Option<Change> {
    let old = state.cluster()?;
    if unsearched_nodes == old.unsearched_nodes {
        return None;
    }

    let cluster = Cluster { unsearched_nodes, ..Cluster::clone(old) };
    Some(Change::update(Object::Cluster(Arc::new(cluster))))
}

/// Whether the [search](start_copy_search) still lacks the response of `node`.
#[must_use]
pub fn awaits_copy_search(state: &State, node: NodeId) -> bool {
    state.cluster().is_some_and(|cluster| cluster.unsearched_nodes.contains(&node))
}

/// Returns the newer copies that each ready node has if its host has joined again, or if it was the
/// target of a move that a restored or forced state lacks. Only the node can tell.
///
/// A node that [awaits the search](awaits_copy_search) is listed even without a name.
#[must_use]
pub fn list_copies_to_confirm(state: &State) -> BTreeMap<NodeId, Vec<String>> {
    let mut by_node: BTreeMap<NodeId, Vec<String>> = state
        .nodes()
        .map(|node| node.id())
        .filter(|id| awaits_copy_search(state, *id) && is_connected(state, *id))
        .map(|id| (id, Vec::new()))
        .collect();
    let is_searching = !by_node.is_empty();

    for volume in state.volumes().iter() {
        let is_unsettled =
            volume.copies.values().any(|copy| copy.is_newer() || has_moved_away(copy));
        if !is_searching && !is_unsettled && !has_silent_home(state, volume) {
            continue;
        }

        for node in state.nodes().filter(|node| node.api.status.state == NodeState::Ready) {
            if find_unconfirmed_copy(state, volume, node).is_some() {
                by_node.entry(node.id()).or_default().push(volume.name.clone());
            }
        }
    }

    by_node
}

/// Records that `node` has these of its [copies to confirm](list_copies_to_confirm). The record of
/// the former node stays, so a node with a false name cannot hide a copy.
#[must_use]
pub fn confirm_copies(state: &State, node: NodeId, names: &[String]) -> Vec<Change> {
    let Some(node) = state.node(node) else { return Vec::new() };

    let mut records = VolumeRecords::new(state);
    for volume in names.iter().filter_map(|name| state.volumes().named(name)) {
        if let Some(copy) = find_unconfirmed_copy(state, volume, node) {
            records.edit(&volume.name).copies.insert(node.id(), copy);
        }
    }

    records.changes()
}

fn find_unconfirmed_copy(state: &State, volume: &Volume, node: &Node) -> Option<VolumeCopy> {
    // The files of the node are known, or may be those that a move has just installed.
    if volume.copies.contains_key(&node.id()) || volume.move_id.is_some() {
        return None;
    }

    match find_copy_of_former_node(state, volume, node) {
        Some(former) => former.is_newer().then(|| former.clone()),
        None => suspect_move_target(state, volume, node),
    }
}

/// Returns the record for files that may have moved to `node` in the time that a restored or forced
/// state lacks.
fn suspect_move_target(state: &State, volume: &Volume, node: &Node) -> Option<VolumeCopy> {
    if is_bind_path(&volume.name) || volume.copies.len() >= COPIES_MAX {
        return None;
    }

    let at = if awaits_copy_search(state, node.id()) && volume.homes().next().is_some() {
        // The disk of the source may be as old as the forced state, so its silence proves nothing.
        node.state_since
    } else {
        find_restore_without_move(state, volume, node)?
    };

    // The task of a global service, for example, has its own volume without a record.
    let is_of_own_task = state.tasks_of_node(node.id()).any(|task| {
        let mounts = slot_mounts(state, task.spec, task.slot, task.node_id);
        mounts.iter().any(|mount| mount.name == volume.name)
    });
    if is_of_own_task {
        return None;
    }

    let by = ReplacingData::OtherFiles;
    Some(VolumeCopy {
        replacement: Some(CopyReplacement { at, by, successor: None, is_settled: false }),
        ..VolumeCopy::new(node, CopyState::Kept, Timestamp::default())
    })
}

/// Returns the time of the swarm's restore, if its backup may lack a move of the volume to `node`.
fn find_restore_without_move(state: &State, volume: &Volume, node: &Node) -> Option<Timestamp> {
    let restored_at = state.cluster()?.restored_at?;

    // The source has reported the move, or was replaced before it could.
    let may_have_moved = volume.copies.values().any(|copy| {
        let is_replaced_since = copy.recorded_at <= restored_at
            && copy.replacement.is_some_and(|replacement| replacement.at >= restored_at);
        has_moved_away(copy) || (is_replaced_since && copy.is_newer())
    });
    // Files on a new node are those that the operator has brought for `adopt`.
    let is_former_node = node.api.created_at < restored_at;

    let is_suspect = may_have_moved || (is_former_node && has_silent_home(state, volume));
    is_suspect.then_some(restored_at)
}

/// Whether a slot has its data on a node that has not connected since the restore of the swarm.
fn has_silent_home(state: &State, volume: &Volume) -> bool {
    let Some(restored_at) = state.cluster().and_then(|cluster| cluster.restored_at) else {
        return false;
    };

    volume.homes().any(|(id, copy)| {
        let is_silent = !is_connected(state, id)
            && state
                .node(id)
                .is_none_or(|node| node.state_since <= restored_at.after(RESTORE_SILENCE_MAX));
        is_silent && copy.recorded_at <= restored_at && !copy.slots.is_empty()
    })
}

/// Whether a search has found these files after the swarm went back to an earlier state, and the
/// operator has yet to settle them.
///
/// For example, `data` moves from n1 to n2 on Tuesday, and the swarm returns to its backup of Monday.
/// The state has `data` on n1, and n2 reports files with that name. Their age is unknown.
///
/// Only [`suspect_move_target`] writes a record with all three of these marks:
///
/// - `recorded_at` is zero, because the state knows no move to this node.
/// - The replacement is [`ReplacingData::OtherFiles`], because no command has replaced the copy.
/// - The replacement has no successor, because the copy had no slots to pass on.
fn is_found_after_restore(copy: &VolumeCopy) -> bool {
    let lacks_successor = copy
        .replacement
        .is_some_and(|own| own.by == ReplacingData::OtherFiles && own.successor.is_none());
    copy.is_newer() && copy.recorded_at.is_zero() && lacks_successor
}

/// Whether the state takes the copy for current, while its node knows of a later move.
fn has_moved_away(copy: &VolumeCopy) -> bool {
    copy.state != CopyState::Kept && matches!(copy.condition, CopyCondition::Superseded(_))
}

/// A newer copy on which the operator must decide.
pub struct NewerCopy {
    pub node: NodeId,
    pub replaced_at: Timestamp,
    pub cause: String,
    pub advice: String,
}

/// Omits the copies that the operator has declared lost, until their host returns. A host that
/// has joined again reports its copy under its new id.
#[must_use]
pub fn newer_copies(state: &State, volume: &Volume) -> Vec<NewerCopy> {
    let mut newer = Vec::new();

    for (&node, copy) in volume.copies.iter().filter(|(_, copy)| copy.is_newer()) {
        let Some(replacement) = copy.replacement else { continue };
        let is_removed = state.node(node).is_none();
        if is_removed || is_forgotten_while_away(state, node, copy) {
            continue;
        }
        if is_confirmed_by_namesake(state, volume, node) {
            continue;
        }

        let current = match replacement.by {
            ReplacingData::Backup(at) => format!("the backup of {}", to_whole_seconds(at)),
            ReplacingData::EmptyVolume => "an empty volume".to_owned(),
            ReplacingData::Move | ReplacingData::OtherFiles => "other files".to_owned(),
        };
        let reason = if is_found_after_restore(copy) {
            "it may have moved there before the swarm went back to an earlier state".to_owned()
        } else {
            let left_at = to_whole_seconds(replacement.at);
            format!("its tasks have left it at {left_at}, and have continued with {current}")
        };
        // The doctor capitalizes the first word, so that must not be the name.
        let noun = if is_bind_path(&volume.name) { "path" } else { "volume" };
        let cause = format!(
            "{noun} {} on node {} may have writes that exist nowhere else, because {reason}",
            volume.name, copy.hostname
        );

        let advice = advise_settlement(state, volume, node);
        newer.push(NewerCopy { node, replaced_at: replacement.at, cause, advice });
    }

    newer
}

/// Whether the host of the absent `node` has [confirmed](confirm_copies) the copy under a new id.
/// This ends when that record is settled, so a node with a false name hides no copy.
fn is_confirmed_by_namesake(state: &State, volume: &Volume, node: NodeId) -> bool {
    if is_connected(state, node) {
        return false;
    }

    let former = &volume.copies[&node];
    volume.copies.iter().any(|(id, copy)| {
        is_connected(state, *id)
            && copy.hostname == former.hostname
            && copy.replacement == former.replacement
    })
}

/// Whether `volume forget` has let the slots start empty, and the node has not returned since.
pub(super) fn is_forgotten_while_away(state: &State, node: NodeId, copy: &VolumeCopy) -> bool {
    is_node_gone(state, node)
        && copy.replacement.is_some_and(|replacement| replacement.by == ReplacingData::EmptyVolume)
}

fn advise_settlement(state: &State, volume: &Volume, node: NodeId) -> String {
    let name = &volume.name;
    let copy = &volume.copies[&node];

    // A host that has joined again has its name twice.
    let namesakes = volume.copies.values().filter(|other| other.hostname == copy.hostname).count();
    let host = if namesakes > 1 { node.as_str() } else { &copy.hostname };

    let give_up = format!("give them up with `swarm volume forget --node {host} {name}`");
    if is_node_gone(state, node) {
        return format!("start that host to get these writes, or {give_up}");
    }

    let save = if is_bind_path(name) {
        "copy the writes that you need".to_owned()
    } else {
        format!("save these writes with `swarm volume export --node {host} -o FILE {name}`")
    };

    // Files that were set aside have another name than the mount of the service.
    if copy.state != CopyState::Kept {
        return format!("{save}, and then {give_up}");
    }

    let needs_force = needs_consent(volume, copy) || has_found_rival(volume, Some(copy));
    let force = if needs_force { " --force" } else { "" };
    let adopt = format!("return to this copy with `swarm volume adopt{force} {name} {host}`");

    // A global service cannot be scaled, and its other nodes keep their copies.
    if find_global_owner(state, name, node).is_some() {
        return format!("{save}, and then {give_up}; or {adopt}");
    }

    format!("{save}, and then {give_up}; or scale its services to 0, and {adopt}")
}

/// Returns a warning unless the managers can stop the tasks of the node, whose name is `host`.
#[must_use]
pub fn warn_of_cut_off_node(state: &State, node: NodeId, host: &str) -> Option<String> {
    if is_connected(state, node) {
        return None;
    }

    Some(format!(
        "if {host} is only cut off, its tasks still run, and a database there may still accept \
         writes that the new copy never gets: switch that host off"
    ))
}

/// After a restore of the swarm, a former node is neither connected nor down for a while.
fn is_connected(state: &State, node: NodeId) -> bool {
    state.node(node).is_some_and(|node| node.api.status.state == NodeState::Ready)
}

pub(super) fn to_whole_seconds(at: Timestamp) -> Timestamp {
    const SECOND_NANOS: i64 = 1_000_000_000;
    Timestamp::from_nanos(at.as_nanos() / SECOND_NANOS * SECOND_NANOS)
}
