//! Stores the results of a restore.
//!
//! For example, a node has installed the backup of `data`, and then fails with that of `wal`. It
//! puts the former files of `data` back before `db.1` starts again.
//!
//! Invariant: no task starts on a part of a restore. One that fails while it exchanges the files of
//! the tasks stays in the phase `cancelling` until the node has undone that.

use super::{
    home_records::HomeRecords, hostname_ties::move_hostname_homes, restore_group::RestoreGroup,
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_data::{
    backups::follow_data,
    volumes::{
        commands::transfer_slots,
        global_copies::list_global_tasks,
        records::VolumeRecords,
        replaced_copies::{record_replacement, record_set_aside, require_not_older},
    },
};
use swarm_specs::predicates::is_node_gone;
use swarm_state::{
    BackupSource, Change, CopyRecovery, CopyState, Node, Object, ReplacingData, RestoreKind, State,
    Volume, VolumeCopy, VolumeMove,
};
use swarm_types::{Timestamp, volumes::MovePhase};

/// Stores the result of the download, of the installation, or of undoing it.
pub(super) fn end_restore_pass(
    state: &State,
    moving: &VolumeMove,
    result: Result<(), String>,
    now: Timestamp,
) -> Vec<Change> {
    let mut records = VolumeRecords::new(state);
    let mut changes = Vec::new();
    if result.is_err() && moving.phase == MovePhase::Copying {
        changes.extend(request_verification(state, moving));
    }

    let enter = |phase| VolumeMove { phase, phase_since: now, ..moving.clone() };
    let parts = moving.parts();
    let targets: Option<Vec<_>> = parts.iter().map(|part| state.node(part.target)).collect();
    let targets = result.and_then(|()| targets.ok_or_else(|| "the node was removed".to_owned()));

    match (targets, moving.phase) {
        // The download is complete.
        (Ok(_), MovePhase::Copying) => records.put_move(enter(MovePhase::Preparing)),
        // The files are installed.
        (Ok(targets), MovePhase::Finishing) => {
            for (part, target) in parts.iter().zip(targets) {
                changes.extend(complete_part(&mut records, state, part, target, now));
            }
            changes.extend(move_homes(state, moving).change());
            records.put_move(enter(MovePhase::Completed));
        }
        // The node has undone the installation.
        (Ok(_), MovePhase::Cancelling) => records.put_move(enter(MovePhase::Failed)),
        (Err(error), phase) if !phase.is_terminal() => {
            fail_restore(&mut records, state, moving, &error, now)
        }
        // The restore no longer waits for this result.
        _ => {}
    }

    changes.extend(records.changes());
    changes
}

/// A download may have met damage. Only a verification reports that, and keeps the next backup from
/// building on it.
fn request_verification(state: &State, moving: &VolumeMove) -> Vec<Change> {
    let sources = state.backups().sources().filter(|source| {
        moving.snapshots().any(|snapshot| snapshot.repository == source.repository)
    });

    sources
        .map(|source| {
            Change::update(Object::BackupSource(Arc::new(BackupSource {
                next_part: None,
                ..(**source).clone()
            })))
        })
        .collect()
}

/// Returns the homes as they are once the restore is complete.
pub(super) fn move_homes<'a>(state: &'a State, moving: &VolumeMove) -> HomeRecords<'a> {
    let mut homes = HomeRecords::new(state);
    for part in moving.parts().iter().filter(|part| part.source != part.target) {
        let Some(restore) = &part.restore else { continue };
        let group = RestoreGroup { state, origin: restore.origin, home: part.source };
        for tie in group.ties(&part.volumes) {
            tie.move_home(state, &mut homes, part.target);
        }
    }

    move_hostname_homes(state, moving, &mut homes);
    homes
}

/// Returns the changes of the sources.
fn complete_part(
    records: &mut VolumeRecords<'_>,
    state: &State,
    part: &VolumeMove,
    target: &Node,
    now: Timestamp,
) -> Vec<Change> {
    let restore = part.restore.as_ref().expect("each part of a restore is one");
    let group = RestoreGroup { state, origin: restore.origin, home: part.source };

    let mut changes = Vec::new();
    for (name, snapshot) in &restore.snapshots {
        if restore.kind == RestoreKind::Beside {
            transfer_slots(records.edit(name), &[], target, now);
            continue;
        }

        record_replaced_copies(records.edit(name), group, target, snapshot.taken_at, now);
        if restore.kind == RestoreKind::Replace {
            record_set_aside(records, name, target, part.attempt, now);
        }

        switch_copy(records, group, name, target, now);
        changes.extend(follow_data(state, name, restore.origin, part.target));

        // `start_order` releases the member.
        if group.is_of_peer(name)
            && let Some(copy) = records.edit(name).copies.get_mut(&part.target)
        {
            copy.held_snapshot_time = Some(snapshot.taken_at);
        }
    }

    mark_missing_data(records, group, &part.volumes);
    changes
}

fn record_replaced_copies(
    volume: &mut Volume,
    group: RestoreGroup<'_>,
    target: &Node,
    taken_at: Timestamp,
    now: Timestamp,
) {
    // The data of a global service has no record yet. In a restored swarm its task has waited, and
    // has written nothing.
    let was_awaited = group.copy(&volume.name).is_some_and(|copy| copy.recovery.is_some());
    let has_global_task = !list_global_tasks(group.state, &volume.name, target.id()).is_empty();
    if group.home == target.id() || (has_global_task && !was_awaited) {
        let present = volume.copies.entry(target.id());
        present.or_insert_with(|| VolumeCopy::new(target, CopyState::InUse, now));
    }

    let backup = ReplacingData::Backup(taken_at);
    for node in [target.id(), group.home, group.origin] {
        record_replacement(group.state, volume, node, backup, Some(target.id()), now);
    }
}

fn switch_copy(
    records: &mut VolumeRecords<'_>,
    group: RestoreGroup<'_>,
    name: &str,
    target: &Node,
    now: Timestamp,
) {
    let volume = records.edit(name);
    transfer_slots(volume, &[group.home, group.origin], target, now);

    // The record of a removed volume is gone, and each replica must still find its own data.
    if group.copy(name).is_none()
        && let Some(location) = group.backup(name).and_then(BackupSource::location)
        && location.node == group.origin
        && let Some(copy) = volume.copies.get_mut(&target.id())
    {
        copy.slots
            .extend(location.slots.clone().into_iter().filter(|(_, numbers)| !numbers.is_empty()));
    }
}

/// The tasks also wait for their data without a backup, which has stayed on the dead node.
fn mark_missing_data(
    records: &mut VolumeRecords<'_>,
    group: RestoreGroup<'_>,
    restored: &BTreeSet<String>,
) {
    if !is_node_gone(group.state, group.home) {
        return;
    }

    let related = restored.iter().flat_map(|name| group.mounted_with(name));
    for name in related.filter(|name| !restored.contains(name) && group.copy(name).is_some()) {
        if let Some(copy) = records.edit(&name).copies.get_mut(&group.home) {
            let obstacle = format!("has stayed on node {}", copy.hostname);
            copy.recovery.get_or_insert(CopyRecovery {
                is_manual: true,
                failed_on: BTreeSet::new(),
                obstacle,
                replica_of: None,
            });
        }
    }
}

/// The leader does not repeat a cancelled restore. A second call ends the wait for a node that is
/// down.
pub(super) fn cancel_restore(state: &State, moving: &VolumeMove, now: Timestamp) -> Vec<Change> {
    let mut records = VolumeRecords::new(state);
    if moving.phase != MovePhase::Cancelling {
        fail_restore(&mut records, state, moving, "the operator cancelled the restore", now);
    } else if moving.parts().iter().any(|part| is_node_gone(state, part.target)) {
        fail_restore(&mut records, state, moving, "it is down", now);
    }

    for part in moving.parts() {
        edit_recoveries(&mut records, &part, |recovery, _, _| recovery.is_manual = true);
    }
    records.changes()
}

pub(crate) fn fail_restore(
    records: &mut VolumeRecords<'_>,
    state: &State,
    moving: &VolumeMove,
    error: &str,
    now: Timestamp,
) {
    let parts = moving.parts();
    for part in &parts {
        record_failed_recovery(records, state, part, error);
    }

    let target = Vec::from_iter(parts.iter().map(|part| state.hostname(part.target))).join(" or ");
    let is_in_place = parts.iter().any(|part| part.source == part.target)
        && moving.restore.as_ref().is_some_and(|restore| restore.kind == RestoreKind::Replace);
    let (phase, error) = match moving.phase {
        // The node may have exchanged some of the files, and must undo that.
        MovePhase::Finishing if is_in_place => (MovePhase::Cancelling, error.to_owned()),
        // The undoing has failed too.
        MovePhase::Cancelling => (
            MovePhase::Failed,
            format!(
                "{}; node {target} may still have restored files in place: {error}",
                moving.error
            ),
        ),
        _ => (MovePhase::Failed, error.to_owned()),
    };
    records.put_move(VolumeMove { phase, error, phase_since: now, ..moving.clone() });
}

fn record_failed_recovery(
    records: &mut VolumeRecords<'_>,
    state: &State,
    part: &VolumeMove,
    error: &str,
) {
    let target = state.hostname(part.target);
    edit_recoveries(records, part, |recovery, name, hostname| {
        recovery.failed_on.insert(part.target);
        // The same host may have joined again, with newer files.
        recovery.is_manual |= hostname == target;
        recovery.obstacle = describe_failed_recovery(state, part, name, error);
    });
}

/// `edit` also gets the name of the volume, and the host name of the copy.
fn edit_recoveries(
    records: &mut VolumeRecords<'_>,
    moving: &VolumeMove,
    edit: impl Fn(&mut CopyRecovery, &str, &str),
) {
    for name in &moving.volumes {
        if let Some(copy) = records.edit(name).copies.get_mut(&moving.source)
            && let Some(recovery) = &mut copy.recovery
        {
            edit(recovery, name, &copy.hostname);
        }
    }
}

/// Returns the obstacle of a copy after its restore has failed, with a command for each choice.
///
/// It names the nodes by their ids, because the restoring host often has the name of the former one.
fn describe_failed_recovery(state: &State, part: &VolumeMove, name: &str, error: &str) -> String {
    let host = state.hostname(part.target);
    let origin = part.restore.as_ref().map_or(part.source, |restore| restore.origin);
    let (origin, source, target) = (origin.short(), part.source.short(), part.target.short());

    // The records may know older files on that host, which a later write or restore has replaced.
    let needs_force =
        state.node(part.target).is_some_and(|node| require_not_older(state, name, node).is_err());
    let (force, caveat) = if needs_force {
        (
            " --force",
            " (check them first, because the swarm does not know them as the current ones)",
        )
    } else {
        ("", "")
    };

    // The path of a bind may have any character.
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "/_.-".contains(c));
    let name =
        if is_plain { name.to_owned() } else { format!("'{}'", name.replace('\'', r"'\''")) };

    format!(
        "is not back on node {host} ({error}): take the backup with \
         `swarm volume restore --from {origin} --node {target} {name}`, which sets present files \
         aside, keep the files on that node{caveat} with \
         `swarm volume adopt{force} --from {source} {name} {target}`, or give the data up with \
         `swarm volume forget --node {source} {name}`"
    )
}
