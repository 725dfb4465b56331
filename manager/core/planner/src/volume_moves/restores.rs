//! Starts a restore, and chooses its node.
//!
//! For example, `swarm volume restore data` replaces the files on n1 while that node is up. If n1
//! is down, the backup goes to a node that can run `db.1`, with all other volumes of that task.

use super::{
    hostname_ties::lift_hostname_tie,
    member_restore::{
        find_member_volume, find_partial_service, plan_member_restore, selects_all_members,
    },
    moves::{new_move, store_new_move},
    restore_group::RestoreGroup,
    restore_outcome::move_homes,
    ties::{ProjectTie, lift_project_tie},
};
use crate::scheduler::volumes::TargetCheck;
use std::collections::{BTreeMap, BTreeSet};
use swarm_data::volumes::{
    backup_of,
    commands::{VolumeError, idle_volume},
    global_copies::{list_global_tasks, require_no_global_task, require_replaceable},
    members::MemberVolume,
    missing_data::backup_locations,
    mounts::slot_mounts,
    records::VolumeRecords,
};
use swarm_specs::predicates::{is_node_gone, is_on_node, is_ready};
use swarm_state::{
    BackupSource, Change, CopyState, DataLocation, MemberRestore, Node, Requester, RestoreKind,
    RestorePart, State, Task, VolumeMove, VolumeRestore,
};
use swarm_types::{IdSource, NodeId, NodeState, TaskState, Timestamp, claims::is_bind_path};

#[derive(Debug, Clone, Copy, Default)]
pub struct RestoreRequest<'a> {
    /// The name of a volume, or the path of a bind.
    pub volume: &'a str,
    /// The host name or the id of the node whose backups count. It may be empty if only one node
    /// has some, or to restore all members.
    pub from: &'a str,
    /// The default is the node of the data. The scheduler chooses if that one is down or removed.
    pub target: Option<&'a Node>,
    /// Ignores the later snapshots.
    pub at: Option<Timestamp>,
    /// Names a new volume that gets the files.
    pub beside: Option<&'a str>,
    /// `None` stands for the leader itself.
    pub requester: Option<&'a Requester>,
}

#[derive(Debug)]
pub struct StartedRestore {
    pub volume_move: VolumeMove,
    pub changes: Vec<Change>,
    /// Whether some files go to another node than that of the present data.
    pub changes_node: bool,
    /// A service whose other members keep their present files.
    pub partial_service: Option<String>,
    /// The other data of the tasks, which would have returned too if it had a backup.
    pub without_backup: BTreeSet<String>,
}

/// Starts to restore a volume, together with the volumes that its tasks write. From a dead node it
/// takes all data of those tasks.
pub fn start_restore(
    state: &State,
    request: RestoreRequest<'_>,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<StartedRestore, VolumeError> {
    let origin = select_origin(state, request)?;
    let request = RestoreRequest { volume: &origin.name, ..request };
    let group = RestoreGroup::of(state, request.volume, origin.node);

    if let Some(name) = request.beside {
        let is_mounted = state.services().any(|service| {
            slot_mounts(state, service.current.template, 1, None)
                .iter()
                .any(|mount| mount.name == name)
        });
        let exists = state.volumes().named(name).is_some_and(|volume| !volume.copies.is_empty());
        if is_mounted || exists {
            return Err(VolumeError::NameTaken(name.to_owned()));
        }

        return plan_restore(group, request, RestoreKind::Beside, now, ids);
    }

    if let Some(volume) = find_member_volume(group, origin)
        && selects_all_members(volume, request)
    {
        return plan_member_restore(volume, request, now, ids);
    }

    let started = plan_restore(group, request, RestoreKind::Replace, now, ids)?;
    Ok(StartedRestore { partial_service: find_partial_service(group, origin), ..started })
}

fn select_origin<'a>(
    state: &'a State,
    RestoreRequest { volume, from, beside, .. }: RestoreRequest<'_>,
) -> Result<&'a DataLocation, VolumeError> {
    let mut locations = backup_locations(state, volume);
    if !from.is_empty() {
        locations.retain(|location| is_backup_from(state, location, from));
    }

    // The backups of a former copy count only if no current copy has some.
    let record = state.volumes().named(volume);
    let is_current = |location: &&DataLocation| {
        backup_of(state, &location.name, location.node).is_some_and(|source| !source.is_retired)
            || record.is_some_and(|record| record.state_on(location.node) == Some(CopyState::InUse))
    };
    if locations.iter().any(is_current) {
        locations.retain(is_current);
    }

    let members = locations.first().and_then(|first| MemberVolume::of_location(state, first));
    let is_one_cluster =
        members.is_some_and(|members| locations.iter().all(|location| members.is_at(location)));

    let volume = volume.to_owned();
    match locations[..] {
        [only] => Ok(only),
        // The members return together.
        [first, ..] if is_one_cluster && from.is_empty() && beside.is_none() => Ok(first),
        [] if from.is_empty() => Err(VolumeError::NoBackup(volume)),
        [] => Err(VolumeError::NoBackupFromNode { volume, node: from.to_owned() }),
        _ => {
            // Two nodes with one host name differ in their ids.
            let nodes = locations.iter().map(|location| {
                if from.is_empty() { location.hostname.as_str() } else { location.node.as_str() }
            });
            Err(VolumeError::AmbiguousBackup { volume, nodes: Vec::from_iter(nodes).join(", ") })
        }
    }
}

/// The node of any replica names the common backup, because that changes its node.
fn is_backup_from(state: &State, location: &DataLocation, from: &str) -> bool {
    let is_named = |node: NodeId, host: &str| [node.as_str(), node.short(), host].contains(&from);
    if is_named(location.node, &location.hostname) {
        return true;
    }

    MemberVolume::of_location(state, location).is_some_and(|volume| {
        volume.is_replicated()
            && volume.copies().iter().any(|copy| is_named(copy.node, &state.hostname(copy.node)))
    })
}

pub(super) fn plan_restore(
    group: RestoreGroup<'_>,
    request: RestoreRequest<'_>,
    kind: RestoreKind,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<StartedRestore, VolumeError> {
    let mut draft = RestoreDraft::new(group.state, kind);
    draft.add_part(group, request)?;
    draft.start(None, request.requester, now, ids)
}

/// Collects the parts of one restore.
pub(super) struct RestoreDraft<'a> {
    state: &'a State,
    kind: RestoreKind,
    records: VolumeRecords<'a>,
    parts: Vec<RestorePart>,
    changes_node: bool,
    without_backup: BTreeSet<String>,
}

impl<'a> RestoreDraft<'a> {
    pub(super) fn new(state: &'a State, kind: RestoreKind) -> Self {
        Self {
            state,
            kind,
            records: VolumeRecords::new(state),
            parts: Vec::new(),
            changes_node: false,
            without_backup: BTreeSet::new(),
        }
    }

    /// Chooses the volumes, the snapshots and the target for the data of one node.
    pub(super) fn add_part(
        &mut self,
        group: RestoreGroup<'_>,
        request: RestoreRequest<'_>,
    ) -> Result<(), VolumeError> {
        let RestoreGroup { state, origin, home } = group;
        let kind = self.kind;
        let name = request.volume;

        // Two members on one node may share a volume.
        if self.parts.iter().any(|part| part.source == home && part.snapshots.contains_key(name)) {
            return Ok(());
        }

        let related = match kind {
            // The files go into a new volume, which no task mounts.
            RestoreKind::Beside => BTreeSet::from([name.to_owned()]),
            // The tasks change their node, so they also need the data that they only read.
            _ if is_node_gone(state, home) => group.leaving_with(name),
            // The node is up, so only the data that must have one age goes back in time.
            _ => group.written_with(name),
        };

        // A label has excluded such a volume since its last backup.
        let is_retired = |name: &str| !group.has_current_backup(name);
        let is_current = |other: &&String| {
            !is_retired(other) || is_retired(name) || group.was_last_frozen_with(name, other)
        };
        let mut current = BTreeSet::from_iter(related.iter().filter(is_current).cloned());

        // The other data of the tasks returns without their external storage.
        if kind != RestoreKind::Beside {
            let is_external =
                |name: &str| group.readable_backup(name).is_some_and(BackupSource::is_external);
            if is_external(name) {
                return Err(VolumeError::ExternalStorage(name.to_owned()));
            }
            current.retain(|other| !is_external(other));
        }

        let choose = |other: &String| {
            let snapshot = group.choose_snapshot(other, &current, request.at)?;
            Some((request.beside.unwrap_or(other).to_owned(), snapshot))
        };
        let snapshots = BTreeMap::from_iter(current.iter().filter_map(choose));
        if !snapshots.contains_key(request.beside.unwrap_or(name)) {
            return Err(VolumeError::NoEarlierBackup(name.to_owned()));
        }

        let volumes = BTreeSet::from_iter(snapshots.keys().cloned());
        for volume in &volumes {
            if state.volumes().named(volume).is_some() {
                idle_volume(state, volume)?;
            } else {
                // A new record belongs to the stack of its backup.
                let source =
                    group.readable_backup(if kind == RestoreKind::Beside { name } else { volume });
                let stack = source.and_then(BackupSource::stack).unwrap_or_default();
                stack.clone_into(&mut self.records.edit(volume).stack);
            }
        }

        let choice =
            TargetChoice { group, name, volumes: &volumes, kind, earlier_parts: &self.parts };
        let target = choice.choose(request.target)?;
        let source = if kind == RestoreKind::Beside { target } else { home };

        // The slots have left the copy on `origin`, which becomes a kept one too.
        if kind != RestoreKind::Beside && origin != home && origin != target {
            for volume in &volumes {
                require_replaceable(state, volume, origin)?;
            }
        }

        self.changes_node |= target != home;
        self.without_backup
            .extend(related.into_iter().filter(|other| other != name && !volumes.contains(other)));
        self.parts.push(RestorePart { origin, source, target, snapshots });
        Ok(())
    }

    /// Needs a part, and `members` for more than one.
    pub(super) fn start(
        self,
        members: Option<MemberRestore>,
        requester: Option<&Requester>,
        now: Timestamp,
        ids: &mut dyn IdSource,
    ) -> Result<StartedRestore, VolumeError> {
        let Self { state, kind, records, mut parts, changes_node, without_backup } = self;

        // The attempt must be later than the records of all parts.
        let all_volumes = parts.iter().flat_map(|part| part.snapshots.keys()).cloned().collect();
        let RestorePart { origin, source, target, snapshots } = parts.remove(0);
        let mut volume_move = new_move(state, all_volumes, source, target, now, ids);

        volume_move.volumes = snapshots.keys().cloned().collect();
        volume_move.restore = Some(VolumeRestore {
            kind,
            origin,
            snapshots,
            requester: requester.cloned().unwrap_or(Requester::Cluster),
            members: members.map(|members| MemberRestore { other_parts: parts, ..members }),
        });

        let mut changes = store_new_move(state, records, &volume_move)?;
        changes.extend(move_homes(state, &volume_move).change_for_gate());

        Ok(StartedRestore {
            volume_move,
            changes,
            changes_node,
            partial_service: None,
            without_backup,
        })
    }
}

struct TargetChoice<'a> {
    group: RestoreGroup<'a>,
    name: &'a str,
    volumes: &'a BTreeSet<String>,
    kind: RestoreKind,
    earlier_parts: &'a [RestorePart],
}

impl TargetChoice<'_> {
    fn choose(&self, requested: Option<&Node>) -> Result<NodeId, VolumeError> {
        let RestoreGroup { state, home, .. } = self.group;
        let live_home =
            if is_node_gone(state, home) { None } else { state.node(home).map(|node| &**node) };

        let Some(target) = requested.or(live_home) else { return self.choose_other_node() };
        if target.api.status.state != NodeState::Ready {
            return Err(VolumeError::NotReady(state.hostname(target.id())));
        }

        // The tasks follow their data to another node.
        if self.kind != RestoreKind::Beside && target.id() != home {
            if live_home.is_some() {
                self.require_separable()?;
            }
            self.check(&mut count_loads(state), target)?;
        }

        Ok(target.id())
    }

    /// The restore must not take the other volumes of the tasks back in time only because they
    /// change their node.
    fn require_separable(&self) -> Result<(), VolumeError> {
        let RestoreGroup { state, home, .. } = self.group;
        let mounted = self.group.mounted_with(self.name);
        let left_behind = mounted.difference(self.volumes).find(|other| !is_bind_path(other));
        if let Some(other) = left_behind {
            return Err(VolumeError::Inseparable {
                volume: self.name.to_owned(),
                other: other.clone(),
                node: state.hostname(home),
            });
        }

        require_no_global_task(state, self.volumes, home)
    }

    /// Prefers a node with other data of the slots, then the former host name, then few tasks.
    /// Returns the error of the first choice.
    fn choose_other_node(&self) -> Result<NodeId, VolumeError> {
        let state = self.group.state;
        let hostname = match self.group.backup(self.name).and_then(BackupSource::location) {
            Some(location) if location.node == self.group.origin => Some(&location.hostname),
            // The backup is that of another replica.
            _ => self.group.copy(self.name).map(|copy| &copy.hostname),
        };

        // Only the leader avoids the nodes on which a restore has failed. The operator may retry.
        let recovery = if self.kind == RestoreKind::Recovery {
            self.group.copy(self.name).and_then(|copy| copy.recovery.as_ref())
        } else {
            None
        };

        let mut with_data = BTreeSet::new();
        for user in self.volumes.iter().flat_map(|name| self.group.users(name)) {
            let copies = user
                .mounts
                .iter()
                .filter_map(|mount| state.volumes().named(&mount.name))
                .flat_map(|volume| volume.homes());
            with_data.extend(
                copies
                    .filter(|(_, copy)| copy.has_slot(&user.service.current.spec.name, user.number))
                    .map(|(node, _)| node),
            );
        }

        let mut placement = count_loads(state);
        let mut nodes = placement.nodes_by_load();
        nodes.retain(|node| {
            is_ready(node)
                && self.earlier_parts.iter().all(|part| part.target != node.id())
                && recovery.is_none_or(|recovery| !recovery.failed_on.contains(&node.id()))
        });

        // A recovery replaces no files, so it tries a node with a copy last. That node then tells
        // whether its files are newer than the backup.
        let meets_copy = |node: &Node| {
            let mut volumes = self.volumes.iter().filter_map(|name| state.volumes().named(name));
            recovery.is_some() && volumes.any(|volume| volume.copies.contains_key(&node.id()))
        };
        nodes.sort_by_key(|node| {
            let has_other_name = Some(&node.api.description.hostname) != hostname;
            (meets_copy(node), !with_data.contains(&node.id()), has_other_name)
        });

        let mut first_error = None;
        for node in nodes {
            match self.check(&mut placement, node) {
                Ok(()) => return Ok(node.id()),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }

        Err(first_error.unwrap_or_else(|| VolumeError::NoTarget(self.name.to_owned())))
    }

    fn check(&self, placement: &mut TargetCheck<'_>, target: &Node) -> Result<(), VolumeError> {
        let state = self.group.state;
        let node = state.hostname(target.id());
        if !is_ready(target) {
            return Err(VolumeError::Unavailable(node));
        }

        // Another restore is taking the project to its new host.
        let ties = self.group.ties(self.volumes).into_iter();
        if ties.filter_map(|tie| find_tie_target(state, tie)).any(|other| other != target.id()) {
            return Err(VolumeError::Restoring(self.name.to_owned()));
        }

        let is_occupied = |name: &&String| {
            let copy =
                state.volumes().named(name).and_then(|volume| volume.copies.get(&target.id()));
            copy.is_some_and(|copy| {
                // The copy of a global service lists no slot.
                let is_current = copy.state != CopyState::Kept && copy.replacement.is_none();
                !copy.slots.is_empty() || (is_current && self.kind == RestoreKind::Recovery)
            })
        };
        if let Some(volume) = self.volumes.iter().find(is_occupied) {
            let volume = volume.clone();

            // The leader repeats a recovery when another node joins.
            if self.kind == RestoreKind::Recovery {
                return Err(VolumeError::Occupied { volume, node });
            }
            let origin = self.group.origin.short().to_owned();
            return Err(VolumeError::UsedOnTarget { volume, node, origin });
        }
        if self.kind == RestoreKind::Replace {
            self.require_no_global_copy(target)?;
        }

        let runs_there = |model: &Task| {
            state.tasks_of_node(target.id()).any(|task| {
                is_on_node(task) && task.service_id == model.service_id && task.slot == model.slot
            })
        };
        let mut successors = self.group.successors(self.volumes);
        successors.retain(|model| !runs_there(model));

        placement.check(&successors, target).map_err(|error| match error {
            VolumeError::Constrained { node, service } | VolumeError::Tied { node, service } => {
                let reason = "scheduling constraints not satisfied; `swarm node update \
                              --label-add` gives a node a label, and `swarm service update \
                              --constraint-rm` removes a constraint";
                VolumeError::Unfit { node, service, reason }
            }
            other => other,
        })
    }

    /// The data of a global service goes only to a host that has taken the name of its node, or to
    /// one whose task has yet to start. Any other node has data of its own under that name.
    fn require_no_global_copy(&self, target: &Node) -> Result<(), VolumeError> {
        let state = self.group.state;
        let node = state.hostname(target.id());

        for name in self.volumes {
            let users = self.group.users(name);
            let Some(user) = users.first() else { continue };
            let is_global = users.iter().all(|user| user.number == 0);

            let saved = self.group.backup(name).and_then(BackupSource::location);
            let is_same_host = saved.is_some_and(|location| location.hostname == node);
            let has_started = list_global_tasks(state, name, target.id()).iter().any(|task| {
                task.running_since.is_some()
                    || matches!(task.status.state, TaskState::Running | TaskState::Complete)
            });

            if is_global && has_started && !is_same_host {
                let service = user.service.current.spec.name.clone();
                return Err(VolumeError::GlobalCopy { volume: name.clone(), service, node });
            }
        }

        Ok(())
    }
}

/// Returns the node to which a running restore will move the tie.
pub(super) fn find_tie_target(state: &State, tie: ProjectTie<'_>) -> Option<NodeId> {
    let mut parts = state.volumes().active_moves().flat_map(|moving| moving.parts());
    parts.find_map(|part| {
        let group =
            RestoreGroup { state, origin: part.restore.as_ref()?.origin, home: part.source };
        group.ties(&part.volumes).contains(&tie).then_some(part.target)
    })
}

/// Includes the tasks that will follow the running restores. A tie to a lost node excludes no node,
/// because it follows too.
pub(super) fn count_loads(state: &State) -> TargetCheck<'_> {
    let mut placement = TargetCheck::new(state);
    for template in state.specs() {
        let lifted =
            lift_project_tie(state, template).or_else(|| lift_hostname_tie(state, template));
        if let Some(lifted) = lifted {
            placement.replace_template(lifted);
        }
    }

    let parts = state.volumes().active_moves().flat_map(|moving| moving.parts());
    for moving in parts.filter(|moving| moving.source != moving.target) {
        if let Some(restore) = &moving.restore
            && let Some(target) = state.node(moving.target)
        {
            let group = RestoreGroup { state, origin: restore.origin, home: moving.source };
            // A task that no longer fits adds no load.
            drop(placement.check(&group.successors(&moving.volumes), target));
        }
    }

    placement
}
