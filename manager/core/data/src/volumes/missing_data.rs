//! Holds a task until its data is back, and names the backup that can bring it back.
//!
//! For example, `swarm restore` has loaded the state onto new hosts. `db.1` would start on any of
//! them with an empty volume. It waits until the leader has restored `data`.

use super::{
    copy_backup::backup_of,
    members::{MemberVolume, has_backup_name},
    mounts::{lasting_slot, owner_of, slot_data, slot_mounts},
    obstacle::VolumeObstacle,
    records::{VolumeRecords, is_of_stack},
};
use swarm_specs::predicates::is_node_gone;
use swarm_state::{DataLocation, RestoreKind, State, Task, Volume, VolumeCopy};
use swarm_types::{NodeId, SpecId, Timestamp, claims::CopyCondition, volumes::MovePhase};

/// Returns one location for each node that has backups of the name.
pub fn backup_locations<'a>(state: &'a State, name: &str) -> Vec<&'a DataLocation> {
    let named = state.backups().sources().filter(|source| has_backup_name(state, source, name));
    let mut locations = Vec::from_iter(named.filter_map(|source| {
        let location = source.location()?;
        backup_of(state, &location.name, location.node)?.location()
    }));

    locations.sort_by_key(|location| location.node);
    locations.dedup();
    locations
}

/// Returns the quoted restore that repairs the node's copy, with its condition. `None` if that has
/// no backup, or if another replica has the data, which the restore would take back in time too.
#[must_use]
pub fn advise_restore(state: &State, name: &str, node: NodeId) -> Option<String> {
    let volume = MemberVolume::of_copy(state, name, node);
    if volume.is_some_and(|volume| volume.has_replica_beside(node)) {
        return None;
    }

    // A member of a Raft cluster that returns to a backup alone forgets its votes and its commits.
    // Only the operator can tell it from a shard.
    let command = format_restore_command(state, name, node)?;
    if volume.is_some_and(|volume| volume.has_peer_beside(node)) {
        Some(format!("`{command}` if no other member has its data"))
    } else {
        Some(format!("`{command}`"))
    }
}

/// Returns `None` if the node's copy has no backup.
pub fn format_restore_command(state: &State, name: &str, node: NodeId) -> Option<String> {
    let DataLocation { node: origin, hostname: host, is_external, .. } =
        backup_of(state, name, node)?.location()?;
    let has_several = state.backups().sources_of(name).any(|(_, other)| other.node != *origin);
    let from = if has_several { format!(" --from {host}") } else { String::new() };
    let beside = if *is_external { " --as NEW_VOLUME" } else { "" };
    Some(format!("swarm volume restore {name}{from}{beside}"))
}

/// Returns the time of the last backup of the data that the task cannot reach. Of several volumes,
/// the oldest counts.
#[must_use]
pub fn last_awaited_backup(state: &State, task: &Task) -> Option<Timestamp> {
    let volumes = slot_data(state, task.spec, task.slot)
        .into_iter()
        .filter_map(|name| state.volumes().named(&name));

    let times = volumes.filter(|volume| volume.move_id.is_none()).filter_map(|volume| {
        let (node, copy) = own_copy(state, volume, task).or_else(|| volume.homes().next())?;
        let is_unreachable = is_node_gone(state, node) || copy.condition == CopyCondition::Lost;
        if !is_unreachable {
            return None;
        }

        let backup = backup_of(state, &volume.name, node)?;
        Some(backup.snapshots.last()?.time)
    });
    times.min()
}

pub fn may_await_restore(state: &State, spec: SpecId) -> bool {
    let has_mounts = |spec| {
        state.spec(spec).is_some_and(|spec| {
            spec.template.container_spec.iter().any(|container| !container.mounts.is_empty())
        })
    };

    state.backups().settings().is_some()
        && (has_mounts(spec) || !slot_mounts(state, spec, 1, None).is_empty())
}

/// Returns why the task must not start on any node, or on the only one that it can use.
pub(super) fn find_missing_data(
    records: &VolumeRecords<'_>,
    task: &Task,
) -> Option<VolumeObstacle> {
    let state = records.state;

    // A cluster that never had backups restores nothing.
    state.backups().settings()?;

    if let Some(obstacle) = find_member_restore(state, task) {
        return Some(obstacle);
    }

    let claimed = slot_data(state, task.spec, task.slot);
    let mounts = slot_mounts(state, task.spec, task.slot, task.node_id);
    mounts
        .iter()
        .filter_map(|mount| records.get(&mount.name))
        .find_map(|volume| find_missing_copy(records, volume, task, claimed.contains(&volume.name)))
}

/// Returns the node and the name of a mount without a claim that a restore has brought back for the
/// task's slot. The other new hosts lack such a read-only bind.
pub(crate) fn find_restored_mount(state: &State, task: &Task) -> Option<(NodeId, String)> {
    state.backups().settings()?;
    let owner = &owner_of(state, task.service_id?)?.current.spec.name;

    for mount in slot_mounts(state, task.spec, task.slot, None) {
        let Some(volume) = state.volumes().named(&mount.name) else { continue };

        // A restore pins the record, and takes the source to its target.
        for (_, DataLocation { node, slots, .. }) in state.backups().sources_of(&volume.name) {
            let is_own =
                slots.get(owner).is_some_and(|own| own.is_empty() || own.contains(&task.slot));
            if is_own && volume.is_pinned && volume.homes().any(|(home, _)| home == *node) {
                return Some((*node, mount.name));
            }
        }
    }

    None
}

/// A member that gets no files also waits during the download. It would otherwise copy the present
/// data from the others, and bring it back after the restore.
fn find_member_restore(state: &State, task: &Task) -> Option<VolumeObstacle> {
    let service = &state.service(task.service_id?)?.current.spec.name;
    let holding = state.volumes().active_moves().find(|moving| match moving.members() {
        Some(members) if members.service == *service => {
            moving.phase != MovePhase::Copying || !members.slots.contains(&task.slot)
        }
        _ => false,
    })?;

    Some(VolumeObstacle::RestoringMembers { volume: holding.volumes.first()?.clone() })
}

fn find_missing_copy(
    records: &VolumeRecords<'_>,
    volume: &Volume,
    task: &Task,
    is_claimed: bool,
) -> Option<VolumeObstacle> {
    let awaited = find_awaited_copy(records.state, volume, task, is_claimed);

    // A task without a home could get the target of the restore, or start empty on another node.
    let has_home = is_claimed && volume.homes().next().is_some();
    let target = if has_home { None } else { records.move_of(volume).map(|moving| moving.target) };

    let mut nodes = awaited.map(|(node, _)| node).into_iter().chain(task.node_id.or(target));
    if let Some(obstacle) = nodes.find_map(|node| find_blocking_restore(records, volume, node)) {
        return Some(obstacle);
    }

    if awaited.is_none() && is_held_member(records.state, volume, task) {
        return Some(VolumeObstacle::AwaitsNewerMembers { volume: volume.name.clone() });
    }

    let (_, copy) = awaited?;
    let recovery = copy.recovery.as_ref()?;
    Some(VolumeObstacle::AwaitsRecovery {
        volume: volume.name.clone(),
        reason: recovery.obstacle.clone(),
    })
}

fn is_held_member(state: &State, volume: &Volume, task: &Task) -> bool {
    let Some((node, copy)) = own_copy(state, volume, task) else { return false };

    copy.held_snapshot_time.is_some()
        && MemberVolume::of_copy(state, &volume.name, node)
            .is_some_and(|members| task.service_id == Some(members.service.id))
}

/// Returns why a restore lets no task start on this node. Tasks may use the present files during
/// the download.
pub(super) fn find_blocking_restore(
    records: &VolumeRecords<'_>,
    volume: &Volume,
    node: NodeId,
) -> Option<VolumeObstacle> {
    let state = records.state;
    let parts = records.move_parts(volume);
    let moving = parts.iter().find(|part| [part.source, part.target].contains(&node))?;
    let restore = moving.restore.as_ref()?;

    let has_files = restore.kind == RestoreKind::Replace
        && !is_node_gone(state, node)
        && volume.homes().any(|(home, copy)| home == node && copy.condition != CopyCondition::Lost);
    if moving.phase == MovePhase::Copying && has_files {
        return None;
    }

    let target = state.hostname(moving.target);
    Some(VolumeObstacle::Restoring { volume: volume.name.clone(), target })
}

/// A task without a copy of its own waits while no copy is back. The task of a global service waits
/// for a copy on its node.
fn find_awaited_copy<'v>(
    state: &State,
    volume: &'v Volume,
    task: &Task,
    is_claimed: bool,
) -> Option<(NodeId, &'v VolumeCopy)> {
    if let Some((node, copy)) = own_copy(state, volume, task) {
        return copy.recovery.is_some().then_some((node, copy));
    }

    let owner = task.service_id.and_then(|id| owner_of(state, id));
    let is_back = |copy: &VolumeCopy| {
        copy.recovery.is_none() && copy.left_by.is_none() && (!is_claimed || !copy.slots.is_empty())
    };
    if owner.is_some() && volume.homes().any(|(_, copy)| is_back(copy)) {
        return None;
    }

    volume.homes().filter(|(_, copy)| copy.recovery.is_some()).find(|(node, copy)| {
        let is_related = owner.is_some_and(|owner| {
            is_claimed && is_of_stack(volume, copy.slots.keys(), &owner.current.spec)
        });
        is_related || backup_of(state, &volume.name, *node).is_some()
    })
}

fn own_copy<'v>(
    state: &State,
    volume: &'v Volume,
    task: &Task,
) -> Option<(NodeId, &'v VolumeCopy)> {
    let owner =
        task.service_id.and_then(|id| owner_of(state, id)).map(|owner| &owner.current.spec.name);

    volume.homes().find(|(node, copy)| match (owner, lasting_slot(task)) {
        (Some(owner), Some(slot)) => copy.has_slot(owner, slot),
        // A job or a canary has no slot of its own.
        (Some(owner), None) => copy.slots.contains_key(owner),
        // A global task has its data on its node.
        (None, _) => task.node_id == Some(*node),
    })
}
