//! Brings the data of a restored cluster back. A node that returns has newer data than any backup,
//! and keeps it.
//!
//! For example, `db` had `data` on n1, and `swarm restore` runs on new hosts. The task waits while
//! n1 may return. Once n1 is down or removed, the leader restores `data` on another node.

mod progress;

pub use progress::list_missing_data;

use super::{
    lost_hosts::{advance_lost_hosts, mark_lost_hosts},
    restore_group::{RestoreGroup, UsingSlot},
    restores::{RestoreRequest, plan_restore},
    start_order::release_members,
};
use std::{cmp::Reverse, collections::BTreeSet};
use swarm_data::{
    backups::is_excluded,
    volumes::{
        backup_of, commands::VolumeError, members::MemberVolume,
        missing_data::format_restore_command, mounts::accepts_loss, records::VolumeRecords,
    },
};
use swarm_specs::predicates::{is_node_gone, is_ready};
use swarm_state::{Change, CopyRecovery, CopyState, RestoreKind, State, VolumeCopy, VolumeMove};
use swarm_types::{
    IdSource, NodeId, NodeState, Timestamp,
    claims::{CopyCondition, is_host_path},
    volumes::MovePhase,
};

/// Each restore has a process on the leader. The rest of the limit of moves stays with the
/// operator.
const CONCURRENT_RESTORES_MAX: usize = 4;

/// Marks all data in the state of a backup as missing. Apply it once, before that state gets a new
/// node, and together with [`plan_restored_nodes`](crate::restored_nodes::plan_restored_nodes).
#[must_use]
pub fn plan_data_recovery(state: &State, now: Timestamp) -> Vec<Change> {
    let mut records = VolumeRecords::new(state);
    for moving in state.volumes().active_moves() {
        // The planner removes the successors of a move.
        let phase =
            if moving.restore.is_some() { MovePhase::Failed } else { MovePhase::Cancelling };
        records.put_move(VolumeMove {
            phase,
            phase_since: now,
            error: "the swarm was restored".to_owned(),
            ..(**moving).clone()
        });
    }

    // A copy waits for the operator, unless the next step finds a backup of it.
    let automatic = CopyRecovery {
        is_manual: false,
        failed_on: BTreeSet::new(),
        obstacle: RecoveryObstacle::Queued.to_string(),
        replica_of: None,
    };
    let manual = CopyRecovery { is_manual: true, ..automatic.clone() };
    for volume in state.volumes().iter() {
        let used = volume
            .homes()
            .filter(|(_, copy)| copy.state == CopyState::InUse && !copy.slots.is_empty());
        for (node, _) in used {
            records
                .edit(&volume.name)
                .copies
                .entry(node)
                .and_modify(|copy| copy.recovery = Some(manual.clone()));
        }
    }

    // External storage outlasts the hosts, so its tasks start on the files that it has.
    let restorable = state.backups().sources().filter(|source| {
        !source.is_retired && !source.is_external() && !source.snapshots.is_empty()
    });
    for location in restorable.filter_map(|source| source.location()) {
        // One backup serves all replicas.
        let mut automatic = automatic.clone();
        if let Some(members) = MemberVolume::of_location(state, location)
            && members.is_replicated()
        {
            if members.service.current.spec.mode.is_global() {
                automatic.replica_of = Some(members.service.id);
            }
            mark_replicas(&mut records, members, &location.stack, &automatic, now);
        }

        let volume = records.edit(&location.name);
        if volume.copies.is_empty() {
            volume.stack.clone_from(&location.stack);
        }

        // Data without a claim, such as that of a global service, has no record yet.
        if let Some(node) = state.node(location.node) {
            volume
                .copies
                .entry(location.node)
                .or_insert_with(|| VolumeCopy::new(node, CopyState::InUse, now));
        }

        let is_home = RestoreGroup::of(state, &location.name, location.node).home == location.node;
        if is_home
            && let Some(copy) = volume.copies.get_mut(&location.node)
            && copy.state != CopyState::Kept
        {
            copy.recovery = Some(automatic.clone());
        }
    }

    records.changes().into_iter().chain(mark_lost_hosts(state)).collect()
}

/// Each task of a global service gets a record. Its successor would otherwise start empty, and
/// could win the election.
fn mark_replicas(
    records: &mut VolumeRecords<'_>,
    members: MemberVolume<'_>,
    stack: &str,
    recovery: &CopyRecovery,
    now: Timestamp,
) {
    for member in members.copies() {
        let mut copy = match (member.record(members.state), members.state.node(member.node)) {
            (Some(copy), _) if copy.state != CopyState::Kept => copy.clone(),
            (None, Some(node)) if member.slot == 0 => VolumeCopy::new(node, CopyState::InUse, now),
            _ => continue,
        };
        copy.recovery = Some(recovery.clone());

        let volume = records.edit(&member.name);
        if volume.copies.is_empty() {
            stack.clone_into(&mut volume.stack);
        }
        volume.copies.insert(member.node, copy);
    }
}

enum RecoveryStep<'a> {
    /// The node has returned.
    Keep,
    /// The tasks may start without the data.
    GiveUp,
    Restore(Vec<Change>),
    Wait(RecoveryObstacle<'a>),
}

/// Why a copy is not back yet. Each text continues `volume NAME`.
///
/// An adoption names both nodes by their ids, because the restoring host often has the name of the
/// former one.
#[derive(Debug, thiserror::Error)]
enum RecoveryObstacle<'a> {
    #[error("is on node {host}, which may still return: wait, or run `swarm node rm --force {id}`")]
    NodeMayReturn { host: &'a str, id: NodeId },
    #[error(
        "was on node {host}, and has no backup: \
         copy its files and run `swarm volume adopt --from {id} {name} NODE_ID`, \
         or start empty with `swarm volume forget --node {host} {name}`"
    )]
    NoBackup { host: &'a str, id: String, name: &'a str },
    #[error(
        "was on node {host}: restore its backup with `{command}`, \
         or start empty with `swarm volume forget --node {host} {name}`"
    )]
    AwaitsOperator { host: &'a str, name: &'a str, command: String },
    #[error(
        "was on node {host}, in storage that no restore writes: if a node has its files, run \
         `swarm volume adopt --from {id} {name} NODE_ID`; to get them there, run `{command}` and \
         copy them; or start empty with `swarm volume forget --node {host} {name}`"
    )]
    External { host: &'a str, id: String, name: &'a str, command: String },
    #[error(
        "was on node {host}, and the replica on node {survivor} is newer than the backup: \
         start this member empty with `swarm volume forget --node {host} {name}`"
    )]
    NewerReplica { host: &'a str, name: &'a str, survivor: &'a str },
    #[error("waits for its restore")]
    Queued,
    #[error("waits for a node to be restored on ({0}): add or label a node, or change the service")]
    NoTarget(VolumeError),
    /// Holds the text that the failed restore has stored.
    #[error("{text}")]
    Failed { text: &'a str, is_retry_queued: bool },
}

/// Returns the batches that start the next restore, or else those that update the missing and the
/// held copies, and the ties to lost nodes.
#[must_use]
pub fn advance_data_recovery(
    state: &State,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Vec<Vec<Change>> {
    let copies = state
        .volumes()
        .iter()
        .flat_map(|volume| volume.homes().map(move |(node, copy)| (&volume.name, node, copy)));
    let mut missing = Vec::from_iter(
        copies.filter_map(|(name, node, copy)| Some((name, node, copy, copy.recovery.as_ref()?))),
    );

    // A node takes one copy of a name: that of its host name, or else that of the lowest slot.
    // Of members with their own backups the newest goes first, as `start_order` explains.
    missing.sort_by_cached_key(|&(name, node, copy, _)| {
        let group = RestoreGroup { state, origin: node, home: node };
        let own_backup = if group.is_of_peer(name) { group.backup(name) } else { None };
        let saved_at = own_backup.and_then(|source| source.snapshots.last()).map(|last| last.time);

        let has_namesake = state
            .nodes()
            .any(|node| is_ready(node) && node.api.description.hostname == copy.hostname);
        (Reverse(saved_at), !has_namesake, copy.slots.values().flatten().min().copied())
    });

    let mut records = VolumeRecords::new(state);
    for (name, node, copy, recovery) in missing {
        let missing = MissingCopy {
            group: RestoreGroup { state, origin: node, home: node },
            name,
            copy,
            recovery,
        };
        let recovery = match missing.plan_step(&records, now, ids) {
            RecoveryStep::Restore(changes) => return vec![changes],
            RecoveryStep::GiveUp => {
                records.edit(name).copies.remove(&node);
                continue;
            }
            RecoveryStep::Keep => None,
            RecoveryStep::Wait(obstacle) => {
                Some(CopyRecovery { obstacle: obstacle.to_string(), ..recovery.clone() })
            }
        };
        records.edit(name).copies.entry(node).and_modify(|copy| copy.recovery = recovery);
    }

    release_members(state, &mut records, now);
    let of_copies = records.changes().into_iter().map(|change| vec![change]);
    of_copies.chain(advance_lost_hosts(state)).collect()
}

struct MissingCopy<'a> {
    group: RestoreGroup<'a>,
    name: &'a str,
    copy: &'a VolumeCopy,
    recovery: &'a CopyRecovery,
}

impl<'a> MissingCopy<'a> {
    fn plan_step(
        &self,
        records: &VolumeRecords<'_>,
        now: Timestamp,
        ids: &mut dyn IdSource,
    ) -> RecoveryStep<'a> {
        let Self { group, name, copy, recovery } = *self;
        let RestoreGroup { state, home, .. } = group;
        let host = &copy.hostname;

        if state.node(home).is_some_and(|node| node.api.status.state == NodeState::Ready) {
            return RecoveryStep::Keep;
        }
        if !is_node_gone(state, home) {
            return RecoveryStep::Wait(RecoveryObstacle::NodeMayReturn { host, id: home });
        }

        // A cache that a label excludes from the backups must not hold its tasks.
        let users = group.users(name);
        let has_failed = !recovery.failed_on.is_empty();
        let is_idle = state.volumes().named(name).is_some_and(|volume| volume.move_id.is_none());
        let is_node_removed = state.node(home).is_none();
        if recovery.is_manual
            && !has_failed
            && is_idle
            && self.is_dispensable(records, &users, is_node_removed)
        {
            return RecoveryStep::GiveUp;
        }

        if let Some(obstacle) = self.find_surviving_replica() {
            return RecoveryStep::Wait(obstacle);
        }

        let obstacle = match format_restore_command(state, name, home) {
            None => RecoveryObstacle::NoBackup { host, id: home.short().to_owned(), name },
            Some(command) if backup_of(state, name, home).is_some_and(|own| own.is_external()) => {
                RecoveryObstacle::External { host, id: home.short().to_owned(), name, command }
            }
            // The operator has cancelled the restore, or scaling has removed the slot.
            Some(command)
                if recovery.is_manual || !users.iter().any(UsingSlot::is_within_replicas) =>
            {
                RecoveryObstacle::AwaitsOperator { host, name, command }
            }
            Some(_) if state.volumes().active_moves().count() >= CONCURRENT_RESTORES_MAX => {
                RecoveryObstacle::Queued
            }
            Some(_) => {
                let request = RestoreRequest { volume: name, ..RestoreRequest::default() };
                match plan_restore(group, request, RestoreKind::Recovery, now, ids) {
                    Ok(started) => return RecoveryStep::Restore(started.changes),
                    // A volume has one move at a time, and that of another replica may be running.
                    Err(VolumeError::Moving(_) | VolumeError::Restoring(_)) => {
                        RecoveryObstacle::Queued
                    }
                    Err(error) => RecoveryObstacle::NoTarget(error),
                }
            }
        };

        // The error of a failed restore stays visible.
        if has_failed {
            let is_retry_queued = matches!(obstacle, RecoveryObstacle::Queued);
            RecoveryStep::Wait(RecoveryObstacle::Failed {
                text: &recovery.obstacle,
                is_retry_queued,
            })
        } else {
            RecoveryStep::Wait(obstacle)
        }
    }

    /// A member with the backup could become the primary, and overwrite the newer data of a replica
    /// whose node returns.
    fn find_surviving_replica(&self) -> Option<RecoveryObstacle<'a>> {
        let Self { group: RestoreGroup { state, home, .. }, name, copy, .. } = *self;
        let restored_at = state.cluster()?.restored_at?;
        let volume = MemberVolume::of_copy(state, name, home)?;
        if !volume.is_replicated() {
            return None;
        }

        for other in volume.copies() {
            let Some(record) = other.record(state) else { continue };
            if volume.is_former(&other) || !other.may_have_data(state) {
                continue;
            }

            let survivor = &record.hostname;
            if record.recovery.is_some() {
                return Some(RecoveryObstacle::NodeMayReturn { host: survivor, id: other.node });
            }
            if record.recorded_at <= restored_at {
                return Some(RecoveryObstacle::NewerReplica {
                    host: &copy.hostname,
                    name,
                    survivor,
                });
            }
        }

        None
    }

    /// Whether the copy had no files, or has the label of each user for a start without it.
    fn is_dispensable(
        &self,
        records: &VolumeRecords<'_>,
        users: &[UsingSlot<'_>],
        is_node_removed: bool,
    ) -> bool {
        if self.copy.condition == CopyCondition::Empty {
            return true;
        }

        // A monitor binds `/var/log`, and finds that of its new host.
        if is_host_path(self.name) && !self.group.has_current_backup(self.name) {
            return true;
        }

        let agrees = |user: &UsingSlot<'_>| {
            let spec = &user.service.current.spec;
            let mut writes =
                user.mounts.iter().filter(|data| data.name == self.name && !data.mount.read_only);
            let excludes = writes.all(|data| is_excluded(data.labels, data.mount));

            if records.is_sticky_data(self.name, spec) {
                // A node that is only down may still return with the files.
                excludes && is_node_removed
            } else {
                excludes || accepts_loss(spec)
            }
        };

        let has_writer = users
            .iter()
            .flat_map(|user| &user.mounts)
            .any(|data| data.name == self.name && !data.mount.read_only);
        has_writer && users.iter().all(agrees)
    }
}
