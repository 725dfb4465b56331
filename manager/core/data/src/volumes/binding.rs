//! Decides on which nodes the volumes of a task allow it to run.
//!
//! For example, `db.1` has the sticky volume `data` on n1, so its next task runs only there. A new
//! `db.2` gets a copy of its own on any other node. A job that mounts `data` joins a copy.

mod by_files;

use super::{
    copy_backup::backup_of,
    global_users::find_global_user,
    missing_data::{advise_restore, find_blocking_restore, find_missing_data, find_restored_mount},
    mount_plan::DataPlacement,
    mounts::{
        accepts_loss, awaits_volumes, lasting_slot, owner_of, slot_claims, slot_data, spec_claims,
        written,
    },
    obstacle::{VolumeObstacle, advise_gathering},
    records::{COPIES_MAX, HomeRank, VolumeRecords, find_kept_copy, is_inherited, is_of_stack},
    stack_files::find_unlisted_writer,
    unclaimed_writes::find_endangered_copies,
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};
use swarm_specs::{
    SpecConstraints,
    predicates::{is_desired, is_node_gone, is_ready, may_become_ready},
    service_status::replicas,
    template::Templates,
};
use swarm_state::{CopyState, Node, Service, State, Task, Volume, VolumeCopy};
use swarm_types::{
    NodeId, NodeState, ServiceSpec,
    claims::{CopyCondition, is_bind_path, is_host_path},
    members::MemberSettings,
    volumes::{MovePhase, VolumeWriters, sticky_label, writers_label},
};

/// An error names at most this many nodes.
const NAMED_NODES_MAX: usize = 5;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Binding {
    /// No data ties the task to a node.
    Unbound,
    /// A volume has no record. The leader first asks the nodes, because the operator may have
    /// filled it.
    Search,
    /// The slot has no files yet.
    New {
        excluded: BTreeSet<NodeId>,
        /// Has the slot's empty copy, or other data that a service needs together with it.
        preferred: Option<NodeId>,
    },
    /// Any copy will do. The task leaves its node only if that cannot run it.
    Home {
        node: NodeId,
        volume: String,
    },
    /// The task waits for this node.
    Node {
        node: NodeId,
        volume: String,
    },
    Blocked(VolumeObstacle),
}

impl Binding {
    pub fn home(&self) -> Option<NodeId> {
        if let Self::Node { node, .. } | Self::Home { node, .. } = self {
            Some(*node)
        } else {
            None
        }
    }

    /// Returns the node that the task takes if that can run it.
    pub fn first_choice(&self) -> Option<NodeId> {
        if let Self::New { preferred, .. } = self { *preferred } else { self.home() }
    }

    pub fn allows(&self, candidate: NodeId) -> bool {
        match self {
            Self::Unbound | Self::Home { .. } => true,
            Self::New { excluded, .. } => !excluded.contains(&candidate),
            Self::Node { node, .. } => *node == candidate,
            Self::Search | Self::Blocked(_) => false,
        }
    }
}

/// A task that needs a node, and the service whose slots own its data.
struct SlotRequest<'r, 'a> {
    records: &'r VolumeRecords<'a>,
    templates: &'r Templates,
    owner: &'r Service,
    task: &'r Task,
    written: BTreeSet<String>,
}

/// Where the data of a sticky slot is.
#[derive(Clone, Copy)]
enum SlotLocation<'v> {
    /// The slot starts with new copies.
    Nowhere,
    /// The volume has chosen the node.
    On(NodeId, &'v Volume),
}

/// The copy of one volume that a sticky slot gets.
enum CopyChoice {
    Existing(NodeId),
    New,
}

/// Orders the copies that a task without sticky data could return to. The least wins, and an
/// earlier field weighs more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct HomeCandidate<'v> {
    /// A copy that the slot itself has used wins even on a node that cannot run the task.
    is_guess: bool,
    is_unsuitable: bool,
    rank: HomeRank,
    is_empty: bool,
    is_bind: bool,
    node: NodeId,
    volume: &'v str,
}

impl VolumeRecords<'_> {
    /// `task` has a node only if it can run on no other: it is global, a sidecar, or the successor
    /// in a move.
    pub fn binding(&self, task: &Task, templates: &Templates) -> Binding {
        self.avoid_newer_copies(self.bind_claims(task, templates), task, templates)
    }

    /// Narrows a binding to the nodes on which no disposable or shared mount meets a newer copy, and
    /// no task with the label `false` meets a kept one.
    pub fn avoid_newer_copies(
        &self,
        binding: Binding,
        task: &Task,
        templates: &Templates,
    ) -> Binding {
        let mut endangered = find_endangered_copies(self, task);
        endangered.extend(self.find_kept_copies(task));
        if endangered.is_empty() {
            return binding;
        }

        // The task has its node, or its other data has chosen one.
        if let Some(node) = task.node_id.or(binding.home()) {
            return endangered.remove(&node).map_or(binding, Binding::Blocked);
        }

        let (mut excluded, preferred) = match binding {
            Binding::Unbound => (BTreeSet::new(), None),
            Binding::New { excluded, preferred } => (excluded, preferred),
            waiting => return waiting,
        };

        // The task names the copy if that takes its last node.
        let template = templates.get(task.spec);
        let suitable = self.state.nodes().filter(|node| {
            may_become_ready(node) && template.is_none_or(|template| template.fits(node))
        });
        let candidates =
            Vec::from_iter(suitable.map(|node| node.id()).filter(|id| !excluded.contains(id)));
        if candidates.iter().all(|id| endangered.contains_key(id))
            && let Some(obstacle) = candidates.iter().find_map(|id| endangered.get(id))
        {
            return Binding::Blocked(obstacle.clone());
        }

        excluded.extend(endangered.keys());
        let preferred = preferred.filter(|node| !excluded.contains(node));
        Binding::New { excluded, preferred }
    }

    /// Returns the nodes that a task with the label `false` must avoid after a move. Any other
    /// task is sticky then, and `bind_new` keeps it off these nodes.
    fn find_kept_copies(&self, task: &Task) -> BTreeMap<NodeId, VolumeObstacle> {
        let mut obstacles = BTreeMap::new();
        let spec = match task.service_id.and_then(|id| owner_of(self.state, id)) {
            Some(owner) if accepts_loss(&owner.current.spec) => &owner.current.spec,
            _ => return obstacles,
        };

        for name in slot_data(self.state, task.spec, task.slot) {
            let Some(volume) = self.get(&name) else { continue };
            if self.is_sticky_data(&name, spec) {
                continue;
            }

            for node in self.state.nodes() {
                if let Some(kept) = find_kept_copy(volume, node)
                    && let Some(obstacle) = self.obstacle(volume, kept)
                {
                    obstacles.insert(node.id(), obstacle);
                }
            }
        }

        obstacles
    }

    fn bind_claims(&self, task: &Task, templates: &Templates) -> Binding {
        if let Some(obstacle) = find_missing_data(self, task) {
            return Binding::Blocked(obstacle);
        }

        let names = slot_data(self.state, task.spec, task.slot);
        if names.is_empty()
            && let Some((node, volume)) = find_restored_mount(self.state, task)
        {
            return Binding::Home { node, volume };
        }

        // The task has no data, or a move brings the data to its node.
        if names.is_empty() || awaits_volumes(self.state, task) {
            return Binding::Unbound;
        }

        let service = task.service_id.and_then(|id| self.state.service(id));
        if let Some(service) = service
            && let Some(obstacle) = find_unlisted_writer(self.state, service)
        {
            return Binding::Blocked(obstacle);
        }

        let volumes: Vec<&Volume> =
            names.iter().filter_map(|name| self.get(name)).map(|volume| &**volume).collect();
        let owner = task.service_id.and_then(|id| owner_of(self.state, id));
        let written = written(slot_claims(self.state, task.spec, task.slot));
        let binding = match owner {
            Some(owner) => {
                let request = SlotRequest { records: self, templates, owner, task, written };
                request.bind(&names, &volumes)
            }
            // The task of a global service never changes its node.
            None => Binding::Unbound,
        };

        // Once the node is known, each copy on it must be usable.
        let Some(node) = task.node_id.or(binding.home()) else { return binding };

        let claimed =
            volumes.iter().filter(|volume| owner.is_some() || !is_bind_path(&volume.name));
        for volume in claimed {
            if let Some(obstacle) = self.obstacle(volume, node) {
                return Binding::Blocked(match owner {
                    Some(_) => obstacle,
                    None => obstacle.for_global_task(),
                });
            }
            if binding.home().is_some()
                && let Some(obstacle) = self.find_damage(volume, node)
            {
                return Binding::Blocked(obstacle);
            }
        }

        binding
    }

    fn find_damage(&self, volume: &Volume, node: NodeId) -> Option<VolumeObstacle> {
        let copy = volume.copies.get(&node)?;
        let (cause, advice) = copy.condition.explain(&volume.name, &copy.hostname)?;

        let advice = match advise_restore(self.state, &volume.name, node) {
            Some(restore) => format!("return to its backup with {restore}, {advice}"),
            None => advice,
        };
        Some(VolumeObstacle::Damaged { cause, advice })
    }

    /// Returns why no task may mount the volume on this node.
    fn obstacle(&self, volume: &Volume, node: NodeId) -> Option<VolumeObstacle> {
        let name = &volume.name;
        if let Some(obstacle) = find_blocking_restore(self, volume, node) {
            return Some(obstacle);
        }

        if let Some(moving) = self.move_of(volume).filter(|moving| moving.restore.is_none())
            && [moving.source, moving.target].contains(&node)
        {
            // Tasks may use a current copy during the first pass, and none after it.
            let has_current_copy = volume.current_copies().any(|(id, _)| id == node);
            if moving.phase != MovePhase::Copying || !has_current_copy {
                let target = self.state.hostname(moving.target);
                return Some(VolumeObstacle::Moving { volume: name.clone(), target });
            }
        }

        let outdated = volume.copies.get(&node).filter(|copy| copy.state == CopyState::Kept)?;
        let host = outdated.hostname.clone();
        let command = match self.state.node(node) {
            // Neither command drops this record, because the node may return with the files.
            Some(node) if node.api.status.state == NodeState::Down => {
                return Some(VolumeObstacle::OutdatedCopyOnDownNode {
                    volume: name.clone(),
                    host,
                    node: node.id(),
                });
            }
            // The data has moved from here to a node that is lost, and the operator has forgotten it.
            Some(_) if outdated.is_newer() && volume.current_copies().next().is_none() => {
                return Some(VolumeObstacle::LastCopy { volume: name.clone(), host });
            }
            Some(_) if outdated.is_newer() => {
                return Some(VolumeObstacle::NewerCopy { volume: name.clone(), host });
            }
            Some(_) if !is_bind_path(name) => "rm",
            Some(_) | None => "forget",
        };

        // The old files of one replica cannot take the place of several copies.
        let used_copies = volume.current_copies().filter(|(_, copy)| !copy.slots.is_empty());
        if used_copies.count() > 1 {
            Some(VolumeObstacle::OutdatedReplica { volume: name.clone(), host, command })
        } else {
            Some(VolumeObstacle::OutdatedCopy { volume: name.clone(), host, command })
        }
    }

    /// Whether only one replica of a sticky service may write each copy of the volume.
    pub(super) fn allows_one_replica(&self, volume: &Volume, spec: &ServiceSpec) -> bool {
        match writers_label(&spec.labels) {
            Some(writers) => writers == VolumeWriters::One,
            // Each member needs its own files, also if a backup service writes the volume too.
            None if MemberSettings::from_labels(&spec.labels).has_members() => true,
            None => !self.has_equal_writer(volume, spec),
        }
    }

    /// Whether another service writes the volume too, so that the specs ask for several writers.
    fn has_equal_writer(&self, volume: &Volume, spec: &ServiceSpec) -> bool {
        let is_labelled = |spec: &ServiceSpec| {
            sticky_label(&spec.labels) == Some(true)
                || volume.sticky_service.as_ref() == Some(&spec.name)
        };

        // A database with the label does not share its files because a helper without it mounts
        // them.
        let others = self.users.beside(&volume.name, spec);

        others
            .iter()
            .filter(|user| user.is_writer && user.is_stored)
            .any(|user| !is_labelled(spec) || is_labelled(user.spec))
    }
}

impl SlotRequest<'_, '_> {
    fn bind(&self, names: &BTreeSet<String>, volumes: &[&Volume]) -> Binding {
        let spec = &self.owner.current.spec;
        if self.task.is_canary()
            && let Some(name) = self.written.first()
        {
            return Binding::Blocked(VolumeObstacle::Canary { volume: name.clone() });
        }

        let is_sticky = names.iter().any(|name| self.records.is_sticky_data(name, spec))
            || self.records.has_sticky_data(self.owner);

        // A cache with the label `false` starts anywhere, unless the operator has pinned its data.
        if !is_sticky && accepts_loss(spec) && volumes.iter().all(|volume| !volume.is_pinned) {
            return Binding::Unbound;
        }

        let lacks_record =
            names.iter().any(|name| !is_bind_path(name) && self.records.get(name).is_none());
        if lacks_record {
            return Binding::Search;
        }

        if is_sticky {
            return match self.locate(volumes) {
                Ok(SlotLocation::On(node, volume)) => self.bind_to_data(volumes, node, volume),
                Ok(SlotLocation::Nowhere) => self.bind_new(volumes),
                Err(obstacle) => Binding::Blocked(obstacle),
            };
        }

        let mut plans = self.records.plan_mounts(self.owner, self.task.spec, self.task.slot);
        plans.retain(|plan| plan.placement == DataPlacement::WithFiles);
        let mut awaited = volumes.to_vec();
        awaited.retain(|volume| plans.iter().any(|plan| plan.name == volume.name));

        if awaited.is_empty() { self.find_home(volumes) } else { self.bind_by_files(&awaited) }
    }

    fn locate<'v>(&self, volumes: &[&'v Volume]) -> Result<SlotLocation<'v>, VolumeObstacle> {
        // A move takes only volumes along, so the slot's own volumes decide before its binds.
        let has_volume = volumes
            .iter()
            .any(|volume| !is_bind_path(&volume.name) && self.own_copy(volume).is_some());
        let decides = |volume: &&Volume| {
            !is_bind_path(&volume.name) || (!has_volume && self.own_copy(volume).is_some())
        };
        let (deciding, paths): (Vec<_>, Vec<_>) = volumes.iter().copied().partition(decides);
        match self.find_data(&deciding) {
            Ok(SlotLocation::Nowhere) => self.find_data(&paths),
            decided => decided,
        }
    }

    /// `deciding` is the volume that has chosen the node.
    fn bind_to_data(&self, volumes: &[&Volume], node: NodeId, deciding: &Volume) -> Binding {
        if let Some(volume) = self.find_sibling_volume(volumes, node) {
            return Binding::Blocked(match self.writers() {
                Some(_) => VolumeObstacle::SingleWriter { volume },
                None => VolumeObstacle::SiblingAtHome { volume, deciding: deciding.name.clone() },
            });
        }

        // A volume with a backup is preferred, so that the error of the task offers the restore.
        let state = self.records.state;
        let restorable = volumes.iter().copied().find(|volume| {
            is_node_gone(state, node)
                && volume.copies.contains_key(&node)
                && backup_of(state, &volume.name, node).is_some()
        });
        Binding::Node { node, volume: restorable.unwrap_or(deciding).name.clone() }
    }

    fn find_home(&self, volumes: &[&Volume]) -> Binding {
        let suits = |node| {
            self.records.state.node(node).is_some_and(|node| may_become_ready(node))
                && self.fits(node)
        };

        let mut homes = Vec::new();
        for volume in volumes {
            let likely = self.records.likely_homes(volume, &self.owner.current.spec, self.task);
            for (rank, node) in likely {
                homes.push(HomeCandidate {
                    is_guess: rank > HomeRank::Former,
                    is_unsuitable: !suits(node),
                    rank,
                    is_empty: volume.copies[&node].condition == CopyCondition::Empty,
                    is_bind: is_bind_path(&volume.name),
                    node,
                    volume: &volume.name,
                });
            }
        }

        match homes.into_iter().min() {
            Some(home) => Binding::Home { node: home.node, volume: home.volume.to_owned() },
            None => Binding::Unbound,
        }
    }

    /// Whether the constraints allow the node. A removed node passes.
    fn fits(&self, node: NodeId) -> bool {
        match (self.records.state.node(node), self.templates.get(self.task.spec)) {
            (Some(node), Some(template)) => template.fits(node),
            _ => true,
        }
    }

    /// Names an outdated copy or another replica if the task has no other node.
    fn bind_new(&self, volumes: &[&Volume]) -> Binding {
        let related = self.related_data();
        let excluded = self.excluded_nodes(volumes, &related);
        let candidates = || {
            self.records.state.nodes().filter(|node| match self.task.node_id {
                Some(own) => own == node.id(),
                None => is_ready(node) && self.fits(node.id()),
            })
        };

        if excluded.is_empty() || candidates().any(|node| !excluded.contains(&node.id())) {
            let homes = related
                .iter()
                .filter_map(|name| self.records.get(name))
                .flat_map(|volume| volume.homes());
            let of_related = homes
                .map(|(node, _)| node)
                .find(|node| self.task.slot == 1 && !excluded.contains(node));

            // The previous task may be writing its first file into a bind, which is no home yet.
            let preferred = match self.records.find_unsettled_copy(self.task) {
                Some((node, _)) if !excluded.contains(&node) => Some(node),
                _ => of_related,
            };
            return Binding::New { excluded, preferred };
        }

        // Each node that could run the task is excluded.
        let obstacle = volumes.iter().find_map(|volume| {
            let mut copies = Vec::from_iter(volume.copies.iter().filter(|(_, copy)| {
                candidates().any(|node| node.api.description.hostname == copy.hostname)
            }));
            // The advice offers a return to the copy, so the one with the latest writes goes first.
            copies.sort_by_key(|(_, copy)| Reverse(copy.replacement.map(|replaced| replaced.at)));
            copies.into_iter().find_map(|(node, _)| self.records.obstacle(volume, *node))
        });

        if let Some(obstacle) = obstacle {
            return Binding::Blocked(obstacle);
        }

        match candidates().find_map(|node| self.find_sibling_volume(volumes, node.id())) {
            Some(volume) if self.writers().is_some() => {
                Binding::Blocked(VolumeObstacle::SingleWriter { volume })
            }
            // Four replicas need a copy each, and the cluster has three nodes.
            Some(volume) => Binding::Blocked(VolumeObstacle::SiblingOnEachNode { volume }),
            // The scheduler explains why no node fits.
            None => Binding::New { excluded, preferred: None },
        }
    }

    /// Returns the names that must be on one node, because a chain of services mounts them
    /// together.
    fn related_data(&self) -> BTreeSet<String> {
        let mut unvisited = Vec::from_iter(slot_data(self.records.state, self.task.spec, 1));
        let mut names = BTreeSet::from_iter(unvisited.clone());

        while let Some(name) = unvisited.pop() {
            for user in self.records.users.beside(&name, &self.owner.current.spec) {
                for (mounted, _) in spec_claims(user.spec, None, 1) {
                    if !is_bind_path(&mounted) && names.insert(mounted.clone()) {
                        unvisited.push(mounted);
                    }
                }
            }
        }

        names
    }

    /// Returns the name of a volume that another replica writes on the node.
    fn find_sibling_volume(&self, volumes: &[&Volume], node: NodeId) -> Option<String> {
        let volume = volumes.iter().find(|volume| self.has_sibling(volume, node))?;
        Some(volume.name.clone())
    }

    fn writers(&self) -> Option<VolumeWriters> {
        writers_label(&self.owner.current.spec.labels)
    }

    /// Whether the slot would join another replica as a writer, although no spec asks for that.
    fn has_sibling(&self, volume: &Volume, node: NodeId) -> bool {
        let spec = &self.owner.current.spec;
        let Some(copy) = volume.copies.get(&node) else { return false };
        if copy.condition == CopyCondition::Exempt || !self.written.contains(&volume.name) {
            return false;
        }
        if copy.has_slot(&spec.name, self.task.slot) || !self.is_of_other_slot(node, copy) {
            return false;
        }

        self.records.allows_one_replica(volume, spec)
    }

    /// Finds the one node on which the slot has a copy of each volume that is not new.
    fn find_data<'v>(&self, volumes: &[&'v Volume]) -> Result<SlotLocation<'v>, VolumeObstacle> {
        let own = volumes
            .iter()
            .find_map(|&volume| Some(SlotLocation::On(self.own_copy(volume)?, volume)));
        let mut location = own.unwrap_or(SlotLocation::Nowhere);

        for &volume in volumes {
            let CopyChoice::Existing(node) = self.find_copy(volume, location)? else { continue };

            match location {
                SlotLocation::Nowhere => location = SlotLocation::On(node, volume),
                SlotLocation::On(settled, _) if settled == node => {}
                // An update adds the mount `uploads` of n2 to a slot that has `data` on n1.
                SlotLocation::On(settled, first) => {
                    let advice =
                        advise_gathering(self.records.state, (first, settled), (volume, node));
                    return Err(VolumeObstacle::Scattered {
                        advice: advice.into(),
                        volume: first.name.clone(),
                        host: first.copies[&settled].hostname.clone(),
                        other: volume.name.clone(),
                        other_host: volume.copies[&node].hostname.clone(),
                    });
                }
            }
        }

        Ok(location)
    }

    /// `location` is that of the slot's other volumes.
    fn find_copy(
        &self,
        volume: &Volume,
        location: SlotLocation<'_>,
    ) -> Result<CopyChoice, VolumeObstacle> {
        if let Some(node) = self.own_copy(volume) {
            return Ok(CopyChoice::Existing(node));
        }

        // A volume in which the slot has no copy follows the node that is already settled.
        let settled = match location {
            SlotLocation::On(node, _) => Some(node),
            SlotLocation::Nowhere => self.task.node_id,
        };
        if let Some(node) = settled
            && volume.state_on(node).is_some_and(|state| state != CopyState::Kept)
        {
            return Ok(CopyChoice::Existing(node));
        }

        self.choose_copy(volume)
    }

    fn own_copy(&self, volume: &Volume) -> Option<NodeId> {
        let slot = lasting_slot(self.task)?;
        volume
            .homes()
            .find(|(_, copy)| copy.has_slot(&self.owner.current.spec.name, slot))
            .map(|(node, _)| node)
    }

    /// Chooses the copy for a slot that has none.
    fn choose_copy(&self, volume: &Volume) -> Result<CopyChoice, VolumeObstacle> {
        let state = self.records.state;
        let is_shared = self.shares(volume);
        let spec = &self.owner.current.spec;

        let mut copies: Vec<_> = volume
            .homes()
            .filter(|(_, copy)| is_of_stack(volume, copy.slots.keys(), spec))
            .collect();

        // A task that shares data prefers the copies of services that still exist.
        let has_service = |(_, copy): &(NodeId, &VolumeCopy)| {
            copy.slots.keys().any(|service| state.service_named(service).is_some())
        };
        let joins_others = is_shared && copies.iter().any(has_service);
        if joins_others {
            copies.retain(has_service);
        }

        if lasting_slot(self.task).is_none() {
            self.narrow_for_visitor(volume, &mut copies);
        }

        // A task that shares data joins the only copy.
        if is_shared
            && let [(node, _)] = &copies[..]
            && (self.writers().is_some() || !self.has_sibling(volume, *node))
        {
            return Ok(CopyChoice::Existing(*node));
        }

        // The slot needs a copy that no other replica has. After a rename, that is the copy of the
        // same slot of the removed service.
        copies.retain(|(node, copy)| !self.is_of_other_slot(*node, copy));
        let inherits = |(_, copy): &(NodeId, &VolumeCopy)| {
            lasting_slot(self.task).is_some_and(|slot| is_inherited(state, copy, slot))
        };
        if copies.iter().any(inherits) {
            copies.retain(inherits);
        }

        let takers =
            if is_shared && !joins_others { 1 } else { self.count_slots_without_copy(volume) };
        self.choose_free_copy(volume, &copies, takers)
    }

    /// A job avoids the copy of a slot that scaling has removed, and then returns to the one that
    /// it has used.
    fn narrow_for_visitor(&self, volume: &Volume, copies: &mut Vec<(NodeId, &VolumeCopy)>) {
        let rank = |(node, copy): &(NodeId, &VolumeCopy)| {
            let was_used = copy.slots.contains_key(&self.owner.current.spec.name);
            (self.fits(*node), has_live_slot(self.records.state, copy), was_used)
        };
        let best = copies.iter().map(rank).max();
        copies.retain(|copy| Some(rank(copy)) == best);

        if is_bind_path(&volume.name) {
            copies.truncate(1);
        }
    }

    /// No other replica has the `free` copies. `takers` counts the slots that will each take one.
    fn choose_free_copy(
        &self,
        volume: &Volume,
        free: &[(NodeId, &VolumeCopy)],
        takers: u64,
    ) -> Result<CopyChoice, VolumeObstacle> {
        let allowed = Vec::from_iter(free.iter().copied().filter(|(node, _)| self.fits(*node)));

        let is_renamed = !is_host_path(&volume.name)
            && free.iter().any(|(_, copy)| is_inherited(self.records.state, copy, self.task.slot));

        match (free, allowed.as_slice()) {
            ([], _) if volume.copies.len() >= COPIES_MAX => {
                Err(VolumeObstacle::TooManyCopies { volume: volume.name.clone() })
            }
            // The service is new, or scales up.
            ([], _) => Ok(CopyChoice::New),
            // The constraints exclude each copy, but each host has its own `/var/log`.
            (_, []) if is_bind_path(&volume.name) && !is_renamed => Ok(CopyChoice::New),
            // The constraints exclude each copy: the task waits instead of starting empty.
            ([(excluded, _), ..], []) => Ok(CopyChoice::Existing(*excluded)),
            // Three replicas find two copies, so no choice leaves data unused.
            (_, [first, ..]) if allowed.len() as u64 <= takers => {
                let same_slot = allowed.iter().find(|(_, copy)| {
                    copy.slots.values().any(|slots| slots.contains(&self.task.slot))
                });
                let (node, _) = same_slot.unwrap_or(first);
                Ok(CopyChoice::Existing(*node))
            }
            // One replica finds two copies, and only the operator knows which is current.
            _ => {
                let named = allowed.iter().take(NAMED_NODES_MAX);
                let hosts = BTreeSet::from_iter(named.map(|(_, copy)| copy.hostname.as_str()));

                // An adoption replaces no copy of a global service.
                let has_global_user = allowed.iter().any(|(node, _)| {
                    find_global_user(self.records.state, &volume.name, *node).is_some()
                });
                let means = if has_global_user {
                    "a constraint".to_owned()
                } else {
                    format!("a constraint, or with `swarm volume adopt {} NODE`", volume.name)
                };

                Err(VolumeObstacle::Ambiguous {
                    volume: volume.name.clone(),
                    count: allowed.len(),
                    hosts: Vec::from_iter(hosts).join(", "),
                    means,
                })
            }
        }
    }

    /// Whether the task needs the data of other tasks, instead of a copy for its own slot.
    fn shares(&self, volume: &Volume) -> bool {
        let is_visitor = lasting_slot(self.task).is_none();
        let is_reader = !self.written.contains(&volume.name);
        if is_visitor || is_reader || self.writers().is_some() {
            return true;
        }

        let others = self.records.users.beside(&volume.name, &self.owner.current.spec);
        others.iter().any(|user| user.is_stored)
    }

    /// A slot above the replica count keeps its copy only while it has a task, because a new
    /// service numbers its slots from 1.
    fn is_of_other_slot(&self, node: NodeId, copy: &VolumeCopy) -> bool {
        if lasting_slot(self.task).is_none() {
            return false;
        }
        let Some(slots) = copy.slots.get(&self.owner.current.spec.name) else { return false };

        if slots.first().is_some_and(|slot| *slot <= replicas(self.owner)) {
            return true;
        }

        let mut tasks = self.records.state.tasks_of_node(node);
        tasks.any(|task| task.service_id == Some(self.owner.id) && is_desired(task))
    }

    /// Counts the slots that mount this name and have no copy, including the slot of the task.
    fn count_slots_without_copy(&self, volume: &Volume) -> u64 {
        let is_in_all_slots =
            |slot| slot_data(self.records.state, self.task.spec, slot + 1).contains(&volume.name);
        if !lasting_slot(self.task).is_some_and(is_in_all_slots) {
            return 1;
        }

        let total = replicas(self.owner);
        let slots =
            volume.copies.values().filter_map(|copy| copy.slots.get(&self.owner.current.spec.name));
        let with_copy: u64 = slots.map(|slots| slots.range(..=total).count() as u64).sum();
        total.saturating_sub(with_copy).max(1)
    }

    /// A new copy avoids outdated copies, moves and other replicas. It also avoids the nodes that a
    /// related service cannot use, if another node remains.
    fn excluded_nodes(&self, volumes: &[&Volume], related: &BTreeSet<String>) -> BTreeSet<NodeId> {
        let state = self.records.state;
        let moves = volumes.iter().flat_map(|volume| self.records.move_parts(volume));
        let mut excluded: BTreeSet<NodeId> =
            moves.flat_map(|moving| [moving.source, moving.target]).collect();

        let copies = volumes.iter().flat_map(|volume| &volume.copies);
        for (id, copy) in copies.filter(|(_, copy)| copy.state == CopyState::Kept) {
            // The host may have joined again with a new id.
            let has_copy =
                |node: &Node| node.id() == *id || node.api.description.hostname == copy.hostname;
            excluded.extend(state.nodes().filter(|node| has_copy(node)).map(|node| node.id()));
        }

        excluded.extend(volumes.iter().flat_map(|volume| {
            volume.copies.keys().filter(|node| self.has_sibling(volume, **node))
        }));

        let users = related
            .iter()
            .flat_map(|name| self.records.users.beside(name, &self.owner.current.spec));
        let resolved = users.filter_map(|user| SpecConstraints::of(user.spec).resolve(state).ok());
        let constraints = Vec::from_iter(resolved.flatten());

        let template = self.templates.get(self.task.spec);
        let suits_all = |node: &Node| {
            template.is_none_or(|own| own.fits(node))
                && constraints.iter().all(|constraint| constraint.matches(node))
        };
        let remains = |node: &Node| suits_all(node) && !excluded.contains(&node.id());
        if !constraints.is_empty()
            && self.task.node_id.is_none()
            && state.nodes().any(|node| remains(node))
        {
            excluded.extend(state.nodes().filter(|node| !suits_all(node)).map(|node| node.id()));
        }

        excluded
    }
}

/// Whether the copy has a slot within the replica count of its service.
fn has_live_slot(state: &State, copy: &VolumeCopy) -> bool {
    copy.slots.iter().any(|(name, slots)| match (state.service_named(name), slots.first()) {
        (Some(service), Some(lowest)) => *lowest <= replicas(service),
        _ => false,
    })
}
