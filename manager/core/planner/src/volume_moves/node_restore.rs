//! Lists the restores that bring back all data of a lost node.
//!
//! For example, n1 had `data` and `wal` of `db`, `files` of `web`, and one of three members of
//! `etcd`. That makes two restores. The member needs the operator, because its peers are newer.
//!
//! Invariant: the plan omits the data that is back, so a repeated command continues an interrupted
//! one, and takes nothing back in time.

use super::{restore_group::RestoreGroup, ties::ProjectTie};
use std::collections::{BTreeMap, BTreeSet};
use swarm_data::volumes::{
    commands::VolumeError, global_uses, members::MemberVolume, move_status, records::VolumeRecords,
    volume_uses,
};
use swarm_specs::predicates::is_node_gone;
use swarm_state::{CopyState, Departure, State, VolumeCopy, VolumeMove};
use swarm_types::{
    NodeId,
    claims::CopyCondition,
    volumes::{NodeRestorePlan, PlannedRestore, StartedVolumeMove},
};

/// `node` is a host name or an id, also of a removed node. Of a node that is up, only the copies
/// count that it has reported as lost, as after the failure of a disk.
///
/// # Errors
/// Fails for an unknown node, and for one that is up and has all its data.
pub fn plan_node_restore(state: &State, node: &str) -> Result<NodeRestorePlan, VolumeError> {
    let nodes = find_nodes(state, node);
    if nodes.is_empty() {
        return Err(VolumeError::UnknownNode(node.to_owned()));
    }

    let mut plan = NodeRestorePlan::default();
    let mut has_loss = false;
    for (id, host) in nodes {
        let names = list_lost_data(state, id);
        has_loss |= is_node_gone(state, id) || !names.is_empty();
        add_restores(&mut plan, state, id, host, &names);
        plan.omissions.extend(describe_staying_ties(state, id, host, &names));
    }

    if has_loss { Ok(plan) } else { Err(VolumeError::NodeNotLost(node.to_owned())) }
}

/// Returns the host names by id. A new host may have taken the name of the lost one.
fn find_nodes<'a>(state: &'a State, text: &str) -> BTreeMap<NodeId, &'a str> {
    let copies = state.volumes().iter().flat_map(|volume| &volume.copies);
    let locations = state.backups().sources().filter_map(|source| source.location());

    let of_copies = copies.map(|(id, copy)| (*id, copy.hostname.as_str()));
    let of_backups = locations.map(|location| (location.node, location.hostname.as_str()));
    let of_nodes = state.nodes().map(|node| (node.id(), node.api.description.hostname.as_str()));

    let known = of_copies.chain(of_backups).chain(of_nodes);
    known.filter(|(id, host)| [id.as_str(), id.short(), *host].contains(&text)).collect()
}

fn list_lost_data(state: &State, node: NodeId) -> BTreeSet<&str> {
    let is_gone = is_node_gone(state, node);
    let records = VolumeRecords::new(state);

    let mut names = BTreeSet::new();
    for volume in state.volumes().iter() {
        let Some((_, copy)) = volume.homes().find(|(id, _)| *id == node) else { continue };
        let is_lost = is_gone || copy.condition == CopyCondition::Lost;
        if is_lost && !records.belongs_to_host(&volume.name, node) {
            names.insert(volume.name.as_str());
        }
    }

    // Only the backups know the data without a claim, such as that of a global service. External
    // storage is not lost with the node that has read it.
    let current =
        state.backups().sources().filter(|source| !source.is_retired && !source.is_external());
    for location in current.filter_map(|source| source.location()) {
        if is_gone && location.node == node && find_copy(state, &location.name, node).is_none() {
            names.insert(location.name.as_str());
        }
    }

    names
}

fn find_copy<'a>(state: &'a State, name: &str, node: NodeId) -> Option<&'a VolumeCopy> {
    state.volumes().named(name)?.copies.get(&node)
}

fn add_restores(
    plan: &mut NodeRestorePlan,
    state: &State,
    node: NodeId,
    host: &str,
    names: &BTreeSet<&str>,
) {
    let mut planned = BTreeSet::new();
    for moving in state.volumes().active_moves() {
        let is_of_node = moving.restore.as_ref().is_some_and(|restore| restore.origin == node);
        if is_of_node && moving.volumes.iter().any(|name| names.contains(name.as_str())) {
            planned.extend(moving.volumes.iter().cloned());
            plan.running.push(describe_running(state, moving));
        }
    }

    let mut omitted = Vec::new();
    for &name in names {
        if planned.contains(name) {
            continue;
        }

        match list_restored_data(RestoreGroup::of(state, name, node), name) {
            Ok(volumes) => {
                planned.extend(volumes.iter().cloned());
                plan.restores.push(PlannedRestore { volume: name.to_owned(), from: node, volumes });
            }
            Err(omission) => omitted.push((name, omission)),
        }
    }

    // The restore of a later name may take such a volume along.
    for (name, omission) in omitted.into_iter().filter(|(name, _)| !planned.contains(*name)) {
        let forget = format!("`swarm volume forget --node {host} {name}`");
        let restore = format!("`swarm volume restore --from {host} {name}`");

        match omission {
            Omission::Unused => {}
            Omission::Global => plan.omissions.push(format!(
                "{name} is left out, because each node has its own for a global service: \
                 `swarm volume restore --from {host} --as NEW_VOLUME {name}` gets its files"
            )),
            Omission::NotMissed => plan.omissions.push(format!(
                "{name} is left out, because no task misses it: {restore} brings it back"
            )),
            Omission::NoBackup => plan
                .obstacles
                .push(format!("{name} has no current backup: give it up with {forget}")),
            Omission::External => plan.obstacles.push(format!(
                "{name} belongs to a plugin: get its files with `swarm volume restore --from \
                 {host} --as NEW_VOLUME {name}`, and let its task start with {forget}"
            )),
            Omission::HasPeers => plan.obstacles.push(format!(
                "{name} belongs to a member whose peers are newer than the backup: let it copy \
                 their data with {forget}, or run {restore} if no peer has that data"
            )),
            Omission::LeftEarlier => plan.obstacles.push(format!(
                "the task of {name} has had other data for a while: \
                 replace that with {restore}, or keep it with {forget}"
            )),
        }
    }
}

/// A tie follows only data.
fn describe_staying_ties(
    state: &State,
    node: NodeId,
    host: &str,
    names: &BTreeSet<&str>,
) -> Vec<String> {
    let mut notes = Vec::new();
    for tie in ProjectTie::list(state).into_iter().filter(|tie| tie.node == node) {
        let has_data = tie.list_data(state).iter().any(|name| names.contains(name.as_str()));
        if !has_data && is_node_gone(state, node) {
            notes.push(format!(
                "services of stack {} have no data, and stay tied to {host}: \
                 remove that node, and deploy the stack again",
                tie.stack
            ));
        }
    }
    notes
}

fn describe_running(state: &State, moving: &VolumeMove) -> StartedVolumeMove {
    let services = state.services().map(|service| &**service);
    let mut uses = volume_uses(state, services, Some(moving.source));
    uses.retain(|used| moving.volumes.contains(&used.volume));

    StartedVolumeMove {
        status: move_status(state, moving, 0),
        uses,
        global_uses: global_uses(state, moving),
        warnings: Vec::new(),
    }
}

/// Why a volume of the node gets no restore.
enum Omission {
    /// It has neither a user nor a backup.
    Unused,
    /// Each node has its own data of a global service.
    Global,
    /// Its service accepts the loss. A restore would replace the data of another node.
    NotMissed,
    NoBackup,
    /// No restore writes the volume of a plugin.
    External,
    /// A restore would take the other members back in time, or make this one forget its votes.
    HasPeers,
    /// Its slot has not left the node because of this loss.
    LeftEarlier,
}

/// Returns the data that a restore of `name` brings back.
fn list_restored_data(group: RestoreGroup<'_>, name: &str) -> Result<Vec<String>, Omission> {
    let RestoreGroup { state, origin, home } = group;
    let copy = find_copy(state, name, origin);
    let departure = copy.and_then(|copy| copy.left_by.as_ref());
    let users = group.users(name);

    let is_global = !users.is_empty() && users.iter().all(|user| user.number == 0);
    if is_global {
        return Err(Omission::Global);
    }

    if group.readable_backup(name).is_some_and(|source| source.is_external()) {
        return Err(Omission::External);
    }

    let related =
        if is_node_gone(state, home) { group.leaving_with(name) } else { group.written_with(name) };
    let mut of_members = related.iter().filter_map(|name| MemberVolume::of_copy(state, name, home));
    if of_members.any(|members| members.has_peer_beside(origin)) {
        return Err(Omission::HasPeers);
    }

    if !has_current_backup(group, name) {
        let had_files = copy.is_some_and(|copy| {
            copy.state == CopyState::InUse && copy.condition != CopyCondition::Empty
        });
        let is_missed = !users.is_empty() || (had_files && departure.is_some());
        return Err(if is_missed { Omission::NoBackup } else { Omission::Unused });
    }

    // The slot runs on another node, and the restore replaces what it has written there.
    if home != origin {
        match departure {
            None => return Err(Omission::NotMissed),
            Some(left) if has_left_earlier(group, name, left) => return Err(Omission::LeftEarlier),
            Some(_) => {}
        }
    }

    Ok(related.into_iter().filter(|other| has_current_backup(group, other)).collect())
}

fn has_current_backup(group: RestoreGroup<'_>, name: &str) -> bool {
    let Some(source) = group.backup(name) else { return false };

    // A source retires with its last user. If a user remains, a label has ended the backups.
    let has_user = group.home == group.origin && !group.users(name).is_empty();
    !(source.is_retired && has_user)
}

fn has_left_earlier(group: RestoreGroup<'_>, name: &str, departure: &Departure) -> bool {
    match group.state.node(group.origin) {
        Some(node) if is_node_gone(group.state, group.origin) => departure.at < node.state_since,
        // The node is up, so the slot has left it for another reason.
        Some(_) => true,
        // The time of the loss is unknown. New data that has a backup of its own is not recent.
        None => RestoreGroup { origin: group.home, ..group }.backup(name).is_some(),
    }
}
