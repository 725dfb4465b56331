//! Corrects the record of a volume at the operator's request. No data changes.
//!
//! For example, the disk of n1 has died, and `db.1` waits for it. `swarm volume forget data` lets
//! the task start empty. `swarm volume adopt data n2` sends it to files that the operator has put
//! on n2.

use super::{
    copy_backup::backup_of,
    global_copies::{GLOBAL_SLOT, find_global_owner, require_replaceable},
    global_users::find_sole_global_user,
    members::MemberVolume,
    mounts::{slot_data, volume_users},
    records::{VolumeRecords, release_slot},
    replaced_copies::{
        is_forgotten_while_away, record_replacement, settle_copy, warn_of_cut_off_node,
    },
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use swarm_specs::predicates::{is_desired, is_node_gone, is_on_node};
use swarm_state::{
    Change, CopyState, Node, Object, ReplacingData, State, Task, Volume, VolumeCopy,
};
use swarm_types::{
    NodeId, NodeState, TaskState, Timestamp,
    claims::{CopyCondition, is_bind_path},
    members::MemberSettings,
    volumes::replaced_volume_origin,
};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VolumeError {
    #[error(
        "the swarm has no record of volume {0}: \
         if a node has it, run `swarm volume adopt {0} NODE` first"
    )]
    Unknown(String),
    #[error("volume {volume} is not on node {node}")]
    NotOnNode { volume: String, node: String },
    #[error("volume {volume} is on several nodes: name one with --{flag}")]
    Ambiguous { volume: String, flag: &'static str },
    #[error("volume {0} is moving: wait, or run `swarm volume move --cancel {0}`")]
    Moving(String),
    #[error("volume {0} is not moving")]
    NotMoving(String),
    #[error("service {service} uses volume {volume} on node {node}: {remedy} first")]
    InUse { volume: String, service: String, node: String, remedy: &'static str },
    #[error(
        "the global service {service} uses the volume on node {node}, and its task cannot change \
         its node: run `swarm service update --constraint-add 'node.hostname!={node}' {service}` \
         first"
    )]
    GlobalUser { service: String, node: String },
    #[error(
        "each node has its own volume {volume} for the global service {service}, \
         so no other copy takes its place: omit --from"
    )]
    GlobalSource { volume: String, service: String },
    #[error(
        "each node has its own volume {volume} for the global service {service}, \
         so no other copy takes its place: to choose the copy for another service, \
         give that service a constraint on node.hostname"
    )]
    GlobalName { volume: String, service: String },
    #[error(
        "node {node} has its own volume {volume} for the global service {service}: \
         get the files of another node with `--as NEW_VOLUME`"
    )]
    GlobalCopy { volume: String, service: String, node: String },
    #[error("node {node} already has a volume {volume}")]
    Occupied { volume: String, node: String },
    #[error(
        "node {node} already has a volume {volume}, which other tasks use: restore it on a node \
         without one, or get its files with \
         `swarm volume restore --from {origin} --as NEW_VOLUME {volume}`"
    )]
    UsedOnTarget { volume: String, node: String, origin: String },
    #[error("volume {volume} is already on node {node}")]
    AlreadyOnNode { volume: String, node: String },
    #[error("volume {volume} on node {node} has the data of another replica of service {service}")]
    Sibling { volume: String, service: String, node: String },
    #[error(
        "{0} is a path of its host, which no move copies: \
         copy it yourself, and run `swarm volume adopt --force {0} NODE`"
    )]
    Bind(String),
    #[error(
        "a task would start on the replaced files in {path} on node {node}, which get no backup: \
         scale its service to 0, copy the current files there, \
         run `swarm volume adopt --force {path} {node}`, and repeat the move"
    )]
    ReplacedBind { path: String, node: String },
    #[error(
        "volume {volume} on node {node} is older than the current data, and lacks its writes \
         since {since}: to start its tasks without them, add --force"
    )]
    OlderCopy { volume: String, node: String, since: String },
    #[error(
        "the age of {volume} on node {node} is unknown, so it may lack writes of the current data: \
         to start its tasks on these files, add --force"
    )]
    UnknownAge { volume: String, node: String },
    #[error(
        "volume {volume} on node {node} is a newer copy, which may have writes that exist nowhere \
         else: to keep them, return to that copy with `swarm volume adopt`; \
         to give them up, run `swarm volume forget --node {node} {volume}` first"
    )]
    NewerCopy { volume: String, node: String },
    #[error(
        "{volume} has former files of {origin}, and no service mounts that name: \
         to use them, mount it in a service, or copy them to {origin}"
    )]
    SetAside { volume: String, origin: String },
    /// The copy is lost or superseded.
    #[error("{cause}: {advice}")]
    Unusable { cause: String, advice: String },
    #[error("volume {0} is on network storage: its tasks can run on any node")]
    NetworkStorage(String),
    #[error(
        "node {node} cannot run service {service}: scheduling constraints not satisfied; \
         change them with --detach, and a task that waits for its data keeps running until you \
         repeat the move; or give the node the label that they ask for"
    )]
    Constrained { node: String, service: String },
    #[error(
        "node {node} cannot run service {service}, which --compose has tied to another node: \
         give the tied services the constraint node.hostname=={node}, deploy with --detach, \
         repeat the move, and deploy again"
    )]
    Tied { node: String, service: String },
    #[error("the request names no node")]
    NoNode,
    #[error("the slot must have the form SERVICE.NUMBER")]
    MalformedSlot,
    #[error("node {0} is not ready")]
    NotReady(String),
    #[error("node {0} not found")]
    UnknownNode(String),
    #[error(
        "node {0} is not down, and has lost no data: \
         wait until `swarm node ls` shows it as down, or name the volume to restore"
    )]
    NodeNotLost(String),
    #[error("node {0} does not accept tasks")]
    Unavailable(String),
    #[error("node {node} cannot run service {service}: {reason}")]
    Unfit { node: String, service: String, reason: &'static str },
    #[error("no other node can take volume {0} and all services that use it")]
    NoTarget(String),
    /// `refusal` is that of the node that the scheduler would prefer.
    #[error("no other node can take volume {volume} and all services that use it: {refusal}")]
    UnfitTargets { volume: String, refusal: String },
    #[error("{0} moves are running: wait until one has ended")]
    TooManyMoves(usize),
    #[error("volume {0} has no backup: `swarm backup ls` lists the backups")]
    NoBackup(String),
    #[error("volume {volume} has no backup from node {node}: `swarm backup ls` lists the backups")]
    NoBackupFromNode { volume: String, node: String },
    #[error(
        "volume {0} has no backup from that time or earlier: \
         `swarm backup ls {0}` lists its backups"
    )]
    NoEarlierBackup(String),
    #[error("volume {volume} has backups from several nodes ({nodes}): name one with --from")]
    AmbiguousBackup { volume: String, nodes: String },
    #[error("volume {0} is being restored: wait, or run `swarm volume restore --cancel {0}`")]
    Restoring(String),
    #[error("a volume {0} exists, or a service mounts that name: choose another one")]
    NameTaken(String),
    #[error(
        "{0} is on network storage or belongs to a plugin, which no restore overwrites: \
         restore it with `--as NEW_VOLUME`, and copy the files from there"
    )]
    ExternalStorage(String),
    #[error(
        "the tasks of volume {volume} also need volume {other} on node {node}: \
         restore it there, and then run `swarm volume move`"
    )]
    Inseparable { volume: String, other: String, node: String },
    #[error("the members of service {0} are restored together, each on its node: omit --node")]
    OneNodeForMembers(String),
    #[error(
        "all members are restored together, and that of node {node} cannot be ({cause}): \
         to let it start empty, run `swarm volume forget --node {node} {volume}` first"
    )]
    Member { volume: String, node: String, cause: Box<VolumeError> },
}

/// Gives up one copy. Its slots then start on an empty volume. `node` is a host name or an id, or
/// empty for the only current copy.
///
/// A member whose node is gone also gives up its other data there, so that it can start elsewhere.
pub fn forget_volume(
    state: &State,
    name: &str,
    node: &str,
    now: Timestamp,
) -> Result<Vec<Change>, VolumeError> {
    let stored = idle_volume(state, name)?;
    let node = match select_copy(state, stored, node, "node") {
        Ok(current) => current,
        // The node may still have an outdated copy.
        Err(error @ VolumeError::NotOnNode { .. }) => {
            let kept = stored.copies.iter().filter(|(id, copy)| {
                copy.state == CopyState::Kept && names_copy(state, node, **id, copy)
            });

            // A host that has joined again has the name of its former node.
            kept.map(|(id, _)| *id).min_by_key(|id| is_node_gone(state, *id)).ok_or(error)?
        }
        Err(error) => return Err(error),
    };

    let mut records = VolumeRecords::new(state);
    let mut absent_users = forget_copy(&mut records, stored, node, now)?;
    for other in list_other_member_data(state, stored, node) {
        for change in forget_copy(&mut records, idle_volume(state, &other)?, node, now)? {
            if !absent_users.contains(&change) {
                absent_users.push(change);
            }
        }
    }

    Ok([records.changes(), absent_users].concat())
}

/// Returns a warning if [`forget_volume`] takes the slots from a copy whose node may still run
/// their tasks. It takes the same arguments, and the state before that change.
#[must_use]
pub fn warn_of_forgotten_writer(state: &State, name: &str, node: &str) -> Option<String> {
    let stored = state.volumes().named(name)?;
    let node = select_copy(state, stored, node, "node").ok()?;
    let copy = stored.copies.get(&node)?;

    if copy.slots.is_empty() || stays_for_other_slots(copy) {
        return None;
    }
    warn_of_cut_off_node(state, node, &copy.hostname)
}

/// Whether one slot has left a shared copy. Forgetting it then only acknowledges that departure.
fn stays_for_other_slots(copy: &VolumeCopy) -> bool {
    copy.left_by.is_some() && !copy.slots.is_empty() && copy.condition != CopyCondition::Lost
}

/// Omits the copies that another slot needs too.
fn list_other_member_data(state: &State, forgotten: &Volume, node: NodeId) -> BTreeSet<String> {
    let copy = &forgotten.copies[&node];

    // After `swarm restore` the operator gives up a volume without a backup, and keeps the others.
    let is_only_unsaved =
        copy.recovery.is_some() && backup_of(state, &forgotten.name, node).is_none();
    if is_only_unsaved || stays_for_other_slots(copy) || !is_node_gone(state, node) {
        return BTreeSet::new();
    }

    let mut others = BTreeSet::new();
    for (owner, slots) in &copy.slots {
        let Some(service) = state.service_named(owner) else { continue };
        if !MemberSettings::from_labels(&service.current.spec.labels).has_members() {
            continue;
        }

        for name in slots.iter().flat_map(|slot| slot_data(state, service.current.template, *slot))
        {
            let other = state.volumes().named(&name).and_then(|volume| volume.copies.get(&node));
            let Some(other) = other else { continue };

            // A job is listed without slots.
            let services = other.slots.values().filter(|slots| !slots.is_empty()).count();
            if name != forgotten.name && services == 1 && other.slots.get(owner) == Some(slots) {
                others.insert(name);
            }
        }
    }
    others
}

/// Returns the changes of [`require_unused`]. The first case that matches decides:
///
/// | The copy on n1 | Example | Its record |
/// |---|---|---|
/// | still serves other slots | `web.2` has left, and `web.1` stays | only loses the departure |
/// | is kept, and n1 is down | `data` was restored on n2 | is settled, unless an earlier `forget` has kept it |
/// | is a newer one | n1 has returned after that restore | is settled |
/// | binds its slots, and n1 is down or has a member's files | `db.1` waits for the dead n1 | becomes a kept one |
/// | is any other | the volume was deleted on n1 | is removed |
///
/// A settled copy is no longer reported or protected. Files on a node that is down stay unsettled
/// when they lose their slots, so that the doctor reports them if the node returns.
fn forget_copy(
    records: &mut VolumeRecords<'_>,
    stored: &Volume,
    node: NodeId,
    now: Timestamp,
) -> Result<Vec<Change>, VolumeError> {
    let state = records.state;
    let name = &stored.name;
    let copy = &stored.copies[&node];
    if stays_for_other_slots(copy) {
        records.edit(name).copies.entry(node).and_modify(|copy| copy.left_by = None);
        return Ok(Vec::new());
    }

    // The record stays, because it keeps the slots off the files of that node. A repeated command
    // must not silence the report of the node's return.
    let is_down = state.node(node).is_some_and(|node| node.api.status.state == NodeState::Down);
    if is_down && copy.state == CopyState::Kept {
        if !is_forgotten_while_away(state, node, copy) {
            settle_copy(records.edit(name), node);
        }
        return Ok(Vec::new());
    }

    // A newer copy becomes an ordinary leftover, which `adopt` takes only with consent. A path that
    // was set aside needs no such record, because no service binds it.
    let is_path_set_aside = is_bind_path(name) && copy.state != CopyState::Kept;
    if copy.is_newer() && state.node(node).is_some() && !is_path_set_aside {
        settle_copy(records.edit(name), node);
        return Ok(Vec::new());
    }

    // A task that its agent rejects for a missing volume must not prevent this.
    let absent_users =
        require_unused(state, name, node, |task| task.status.state == TaskState::Running)?;

    let mut users = copy.slots.keys().filter_map(|service| state.service_named(service));
    let is_bound =
        stored.is_pinned || users.any(|service| records.awaits_copy(service, name, copy));
    // The files of a member hold its identity, and it often has no other node to start on.
    let members = MemberVolume::of_copy(state, name, node);
    let has_member_files = state.node(node).is_some()
        && !matches!(copy.condition, CopyCondition::Lost | CopyCondition::Empty)
        && members.is_some();

    // Another replica gives the slot all data back, as a move would.
    let has_replica = members.is_some_and(|members| members.has_replica_beside(node));
    let by = if has_replica { ReplacingData::Move } else { ReplacingData::EmptyVolume };

    let volume = records.edit(name);
    record_replacement(state, volume, node, by, None, now);

    // The operator gives up files that are within reach, so no later decision is needed.
    if !is_down {
        settle_copy(volume, node);
    }

    if is_bound && (is_down || has_member_files) && copy.state == CopyState::InUse {
        require_replaceable(state, name, node)?;

        // The node has the files, or may return with them. The copy stays as a kept one, because a
        // slot would otherwise start on it.
        volume.copies.insert(
            node,
            VolumeCopy {
                state: CopyState::Kept,
                slots: [].into(),
                left_by: None,
                recovery: None,
                ..volume.copies[&node].clone()
            },
        );
        volume.is_pinned = true;
    } else {
        volume.copies.remove(&node);
        volume.is_pinned &= !volume.copies.is_empty();
    }

    Ok(absent_users)
}

/// Declares that `node` has the data. It takes the place of the copy on `from`, or else of all
/// other copies. Those of a global service stay current.
pub fn adopt_volume(
    state: &State,
    name: &str,
    node: &Node,
    from: &str,
    now: Timestamp,
) -> Result<Vec<Change>, VolumeError> {
    require_not_set_aside(state, name)?;

    let replaced = find_replaced_copies(state, name, node, from)?;
    let mut absent_users = Vec::new();
    for id in &replaced {
        require_replaceable(state, name, *id)?;
        absent_users.extend(require_unused(state, name, *id, is_on_node)?);
    }

    let mut records = VolumeRecords::new(state);
    let volume = records.edit(name);
    for &id in &replaced {
        record_replacement(state, volume, id, ReplacingData::OtherFiles, Some(node.id()), now);

        // A search has found the copy, and no task has written it.
        let copy = &volume.copies[&id];
        if copy.slots.is_empty() && copy.left_by.is_none() {
            settle_copy(volume, id);
        }
    }
    transfer_slots(volume, &replaced, node, now);

    // The copy of a host that joined again is not outdated.
    volume.copies.retain(|id, copy| {
        !replaced.contains(id) || copy.hostname != node.api.description.hostname
    });
    Ok([records.changes(), absent_users].concat())
}

/// A restore has left the former files of `data` in `data.replaced.7`. Adopting that name would
/// return no task to them, and the doctor would no longer report them as a newer copy.
fn require_not_set_aside(state: &State, name: &str) -> Result<(), VolumeError> {
    let Some(origin) = replaced_volume_origin(name) else { return Ok(()) };
    let Some(volume) = state.volumes().named(name) else { return Ok(()) };

    let is_newer = volume.copies.values().any(VolumeCopy::is_newer);
    let is_mounted = volume.copies.values().any(|copy| !copy.slots.is_empty());
    if is_newer && !is_mounted {
        return Err(VolumeError::SetAside { volume: name.to_owned(), origin: origin.to_owned() });
    }

    Ok(())
}

/// Returns the nodes whose copies become outdated when `target` adopts the volume.
pub(super) fn find_replaced_copies(
    state: &State,
    name: &str,
    target: &Node,
    from: &str,
) -> Result<Vec<NodeId>, VolumeError> {
    // The operator has filled a volume that no task has used yet.
    if state.volumes().named(name).is_none() && from.is_empty() {
        return Ok(Vec::new());
    }

    let volume = idle_volume(state, name)?;
    let used_copies = volume.current_copies().filter(|(_, copy)| !copy.slots.is_empty()).count();
    let mut replaced = match from {
        // The replicas would all get one copy.
        "" if used_copies > 1 => {
            return Err(VolumeError::Ambiguous { volume: name.to_owned(), flag: "from" });
        }
        // The target has the only current data from now on.
        "" => volume
            .current_copies()
            .map(|(node, _)| node)
            .filter(|node| find_lasting_owner(state, volume, *node).is_none())
            .collect(),
        // The other replicas keep their copies.
        _ => {
            let source = select_copy(state, volume, from, "from")?;
            require_no_sibling(volume, source, target)?;
            if source != target.id()
                && !is_node_gone(state, source)
                && let Some(service) = find_lasting_owner(state, volume, source)
            {
                let service = service.to_owned();
                return Err(VolumeError::GlobalSource { volume: name.to_owned(), service });
            }
            vec![source]
        }
    };

    replaced.retain(|node| *node != target.id());

    // The copies of a global service stay current. Only a source that is gone can be replaced.
    let find_owner = |node: NodeId| {
        let is_given_up = !from.is_empty() && is_node_gone(state, node);
        if is_given_up { None } else { find_sole_global_user(state, volume, node) }
    };

    // No slot would change its copy, so a waiting task would still find several.
    let transfers_no_slot = used_copies == 0 || !from.is_empty();
    if transfers_no_slot && let Some(service) = replaced.iter().find_map(|node| find_owner(*node)) {
        let service = service.to_owned();
        return Err(VolumeError::GlobalName { volume: name.to_owned(), service });
    }

    replaced.retain(|node| find_owner(*node).is_none());
    Ok(replaced)
}

/// Returns the global service that still needs the copy on `node`. The copy of a removed node, and
/// one that a restored swarm lacks, waits for a successor instead.
fn find_lasting_owner<'a>(state: &'a State, volume: &Volume, node: NodeId) -> Option<&'a str> {
    if state.node(node).is_none() || volume.copies[&node].recovery.is_some() {
        return None;
    }

    find_global_owner(state, &volume.name, node)
}

/// Declares that `node` has the data of one slot. The service need not exist yet, and the copies of
/// the other slots stay current.
pub fn adopt_slot_volume(
    state: &State,
    name: &str,
    node: &Node,
    service: &str,
    slot: u64,
    now: Timestamp,
) -> Result<Vec<Change>, VolumeError> {
    let mut absent_users = Vec::new();
    if state.volumes().named(name).is_some() {
        for (id, copy) in idle_volume(state, name)?.current_copies() {
            if id != node.id() && copy.has_slot(service, slot) {
                absent_users.extend(require_unused(state, name, id, is_on_node)?);
            }
        }
    }

    let mut records = VolumeRecords::new(state);
    let volume = records.edit(name);
    release_slot(volume, service, slot);
    transfer_slots(volume, &[], node, now);
    if let Some(copy) = volume.copies.get_mut(&node.id()) {
        copy.slots.entry(service.to_owned()).or_default().insert(slot);
    }

    Ok([records.changes(), absent_users].concat())
}

/// Gives the slots of the `sources` to `target`, and makes the sources kept copies. Call
/// [`record_replacement`] for each of them first.
pub fn transfer_slots(volume: &mut Volume, sources: &[NodeId], target: &Node, now: Timestamp) {
    // The clock of an earlier leader may have been ahead.
    let known = volume.copies.values().map(|copy| {
        if let CopyCondition::Superseded(at) = copy.condition { at } else { copy.recorded_at }
    });
    let recorded_at = known.map(|at| at.after(Duration::from_millis(1))).fold(now, Timestamp::max);

    let mut new = VolumeCopy::new(target, CopyState::InUse, recorded_at);
    for (_, old) in
        volume.copies.iter_mut().filter(|(id, _)| sources.contains(id) || **id == target.id())
    {
        old.state = CopyState::Kept;
        old.left_by = None;
        old.recovery = None;
        for (service, slots) in std::mem::take(&mut old.slots) {
            new.slots.entry(service).or_default().extend(slots);
        }
    }

    volume.copies.insert(target.id(), new);
    volume.is_pinned = true;
}

/// Two replicas with a copy each must not end on one.
pub fn require_no_sibling(
    volume: &Volume,
    source: NodeId,
    target: &Node,
) -> Result<(), VolumeError> {
    if source == target.id() {
        return Ok(());
    }
    let Some(present) = volume.copies.get(&target.id()) else { return Ok(()) };

    for (service, slots) in &volume.copies[&source].slots {
        if !slots.is_empty() && present.slots.contains_key(service) {
            return Err(VolumeError::Sibling {
                volume: volume.name.clone(),
                service: service.clone(),
                node: present.hostname.clone(),
            });
        }
    }

    Ok(())
}

pub fn idle_volume<'a>(state: &'a State, name: &str) -> Result<&'a Volume, VolumeError> {
    let volume =
        state.volumes().named(name).ok_or_else(|| VolumeError::Unknown(name.to_owned()))?;
    let Some(id) = volume.move_id else { return Ok(volume) };

    let is_restore = state.volumes().volume_move(id).is_some_and(|moving| moving.restore.is_some());
    Err(if is_restore {
        VolumeError::Restoring(name.to_owned())
    } else {
        VolumeError::Moving(name.to_owned())
    })
}

/// Also finds the copy of a removed node.
pub fn select_copy(
    state: &State,
    volume: &Volume,
    node: &str,
    flag: &'static str,
) -> Result<NodeId, VolumeError> {
    let matches: Vec<_> = volume
        .current_copies()
        .filter(|(id, copy)| node.is_empty() || names_copy(state, node, *id, copy))
        .collect();

    let volume = volume.name.clone();
    match matches[..] {
        [(id, _)] => Ok(id),
        [] if node.is_empty() => Err(VolumeError::Unknown(volume)),
        [] => Err(VolumeError::NotOnNode { volume, node: node.to_owned() }),
        _ => Err(VolumeError::Ambiguous { volume, flag }),
    }
}

fn names_copy(state: &State, text: &str, node: NodeId, copy: &VolumeCopy) -> bool {
    [node.as_str(), node.short(), &copy.hostname, &state.hostname(node)].contains(&text)
}

/// Returns changes that store the absent users of the copy as they are. The command and a pass that
/// reinstates such a task then conflict, so no task returns to data that was given up.
fn require_unused(
    state: &State,
    name: &str,
    node: NodeId,
    counts: impl Fn(&Task) -> bool,
) -> Result<Vec<Change>, VolumeError> {
    // A node that is down reports no stop, so only its desired tasks count.
    let is_alive = state.node(node).is_some_and(|node| node.api.status.state != NodeState::Down);
    let user = volume_users(state, name, node)
        .find(|task| counts(task) && task.slot != GLOBAL_SLOT && (is_alive || is_desired(task)));

    match user.and_then(|task| state.spec(task.spec)) {
        None => {
            let absent = volume_users(state, name, node).filter(|task| task.is_absent());
            Ok(absent.map(|task| Change::update(Object::Task(Arc::clone(task)))).collect())
        }
        Some(spec) => {
            // The other members can keep working.
            let has_peer = MemberVolume::of_copy(state, name, node)
                .is_some_and(|volume| volume.has_peer_beside(node));
            Err(VolumeError::InUse {
                volume: name.to_owned(),
                service: spec.service_name.clone(),
                node: state.hostname(node),
                remedy: if has_peer { "drain that node" } else { "scale it to 0" },
            })
        }
    }
}
