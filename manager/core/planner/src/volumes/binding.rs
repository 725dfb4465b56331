//! Decides on which nodes the volumes of a task allow it to run.

use super::{
    missing_data::{backup_of, explain_missing_data, explain_restore, restore_command},
    mounts::{
        accepts_loss, awaits_volumes, lasting_slot, owner_of, slot_claims, slot_data, spec_claims,
        written,
    },
    records::{COPIES_MAX, HomeRank, VolumeRecords, is_inherited, is_of_stack},
    stack_files::explain_unlisted_writer,
};
use crate::{
    predicates::{is_desired, is_node_gone, is_ready, may_become_ready},
    service_status::replicas,
    specs::{constraint::parse_constraints, template::Templates},
};
use std::collections::BTreeSet;
use swarm_state::{CopyState, Node, Service, State, Task, Volume, VolumeCopy};
use swarm_types::{
    Availability, NodeId, NodeState, ServiceSpec,
    claims::{CopyCondition, SHARED_LABEL, is_bind_path},
    volumes::{MovePhase, VolumeWriters, WRITERS_LABEL, sticky_label, writers_label},
};

/// Starts the error of every task that waits because of a volume.
pub(crate) const REASON_PREFIX: &str = "volume ";
/// An error names at most this many nodes.
const NAMED_NODES_MAX: usize = 5;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Binding {
    Unbound,
    /// A volume has no record. The leader first asks the nodes, because the operator may have
    /// filled it.
    Search,
    /// The slot has no data yet.
    New {
        excluded: BTreeSet<NodeId>,
        /// Has other data that a service needs together with that of the slot.
        preferred: Option<NodeId>,
    },
    /// The data is not sticky. The task leaves its node only if that cannot run it.
    Home {
        node: NodeId,
        volume: String,
    },
    Node {
        node: NodeId,
        volume: String,
    },
    /// Holds the reason.
    Blocked(String),
}

impl Binding {
    pub(crate) fn home(&self) -> Option<NodeId> {
        if let Self::Node { node, .. } | Self::Home { node, .. } = self {
            Some(*node)
        } else {
            None
        }
    }

    pub(crate) fn allows(&self, candidate: NodeId) -> bool {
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

impl VolumeRecords<'_> {
    /// `task` has a node only if it can run on no other: it is global, a sidecar, or the successor
    /// in a move.
    pub(crate) fn binding(&self, task: &Task, templates: &Templates) -> Binding {
        if let Some(reason) = explain_missing_data(self, task) {
            return Binding::Blocked(reason);
        }

        let names = slot_data(self.state, task.spec, task.slot);
        if names.is_empty() || awaits_volumes(self.state, task) {
            return Binding::Unbound;
        }

        let service = task.service_id.and_then(|id| self.state.service(id));
        if let Some(service) = service
            && let Some(reason) = explain_unlisted_writer(self.state, service)
        {
            return Binding::Blocked(reason);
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
            None => Binding::Unbound,
        };

        // Once the node is known, each copy on it must be usable.
        let Some(node) = task.node_id.or(binding.home()) else { return binding };

        let claimed =
            volumes.iter().filter(|volume| owner.is_some() || !is_bind_path(&volume.name));
        for volume in claimed {
            if let Some(reason) = self.obstacle(volume, node) {
                return Binding::Blocked(reason);
            }
            if binding.home().is_some()
                && let Some(reason) = self.explain_damage(volume, node)
            {
                return Binding::Blocked(reason);
            }
        }

        binding
    }

    fn explain_damage(&self, volume: &Volume, node: NodeId) -> Option<String> {
        let copy = volume.copies.get(&node)?;
        let (cause, advice) = copy.condition.explain(&volume.name, &copy.hostname)?;

        let restore = restore_command(self.state, &volume.name, node)
            .map(|command| format!("return to its backup with `{command}`, "));
        Some(format!("{cause}: {}{advice}", restore.unwrap_or_default()))
    }

    /// Returns why no task may mount the volume on this node.
    fn obstacle(&self, volume: &Volume, node: NodeId) -> Option<String> {
        let name = &volume.name;
        if let Some(reason) = explain_restore(self, volume, node) {
            return Some(reason);
        }

        if let Some(moving) = self.move_of(volume).filter(|moving| moving.restore.is_none())
            && [moving.source, moving.target].contains(&node)
        {
            // Tasks may use a current copy during the first pass, and none after it.
            let has_current_copy = volume.current_copies().any(|(id, _)| id == node);
            if moving.phase != MovePhase::Copying || !has_current_copy {
                let target = self.state.hostname(moving.target);
                return Some(format!("volume {name} is moving to node {target}"));
            }
        }

        let outdated = volume.copies.get(&node).filter(|copy| copy.state == CopyState::Kept)?;
        let host = &outdated.hostname;
        let is_up =
            self.state.node(node).is_some_and(|node| node.api.status.state != NodeState::Down);
        let command = if is_up && !is_bind_path(name) { "rm" } else { "forget" };
        Some(format!(
            "volume {name} has an outdated copy on node {host}: \
             drop it with `swarm volume {command} --node {host} {name}`, \
             or return to it with `swarm volume adopt {name} {host}`"
        ))
    }

    /// Returns the error of a task that cannot run on the node of its volume. `failure` applies if
    /// that node accepts tasks.
    pub(crate) fn explain_wait(&self, name: &str, node: NodeId, failure: &str) -> String {
        let host = self
            .get(name)
            .and_then(|volume| volume.copies.get(&node))
            .map_or("", |copy| &copy.hostname);
        let has_several =
            self.get(name).is_some_and(|volume| volume.current_copies().nth(1).is_some());
        let arguments = |flag: &str| {
            if has_several { format!("--{flag} {host} {name}") } else { name.to_owned() }
        };
        let on = arguments("node");
        let from = arguments("from");

        let restore = restore_command(self.state, name, node)
            .map(|command| format!("restore its backup with `{command}`, "))
            .unwrap_or_default();

        let Some(node) = self.state.node(node) else {
            return format!(
                "volume {name} is on node {host}, which was removed: \
                 run `swarm volume adopt {from} NODE` if the host has joined again, \
                 {restore}or give up the data with `swarm volume forget {on}`"
            );
        };

        let moving = if is_bind_path(name) {
            format!("copy the files and run `swarm volume adopt {from} NODE`")
        } else {
            format!("run `swarm volume move {from} NODE`")
        };
        let detail = match (node.api.status.state, node.api.spec.availability) {
            (NodeState::Down, _) => format!(
                "is down: start it, {restore}or give up the data with `swarm volume forget {on}`"
            ),
            (_, Availability::Drain) => format!("is drained: activate it, or {moving}"),
            (_, Availability::Pause) => format!("is paused: activate it, or {moving}"),
            _ if !is_ready(node) => "is not ready".to_owned(),
            _ if node.api.description.engine.disk_full => {
                format!("has a full disk: free some space, or {moving}")
            }
            _ => format!("cannot run the task ({failure}): change the service, or {moving}"),
        };
        format!("volume {name} is on node {}, which {detail}", node.api.description.hostname)
    }
}

impl SlotRequest<'_, '_> {
    fn bind(&self, names: &BTreeSet<String>, volumes: &[&Volume]) -> Binding {
        let spec = &self.owner.current.spec;
        if self.task.canary
            && let Some(name) = self.written.first()
        {
            return Binding::Blocked(format!(
                "volume {name} allows no canary, which would start empty or be a second writer"
            ));
        }

        let is_sticky = names.iter().any(|name| self.records.is_sticky_data(name, spec))
            || self.records.has_sticky_data(self.owner);
        if !is_sticky && accepts_loss(spec) {
            return Binding::Unbound;
        }

        let lacks_record =
            names.iter().any(|name| !is_bind_path(name) && self.records.get(name).is_none());
        if lacks_record {
            return Binding::Search;
        }
        if !is_sticky {
            return self.find_home(volumes);
        }

        // A move takes only volumes along, so the slot's own volumes decide before its binds.
        let has_volume = volumes
            .iter()
            .any(|volume| !is_bind_path(&volume.name) && self.own_copy(volume).is_some());
        let decides = |volume: &&Volume| {
            !is_bind_path(&volume.name) || (!has_volume && self.own_copy(volume).is_some())
        };
        let (deciding, paths): (Vec<_>, Vec<_>) = volumes.iter().copied().partition(decides);
        let location = match self.find_data(&deciding) {
            Ok(None) => self.find_data(&paths),
            decided => decided,
        };

        match location {
            Ok(Some((node, volume))) => self.bind_to_data(volumes, node, volume),
            Ok(None) => self.bind_new(volumes),
            Err(reason) => Binding::Blocked(reason),
        }
    }

    /// `deciding` is the volume that has chosen the node.
    fn bind_to_data(&self, volumes: &[&Volume], node: NodeId, deciding: &Volume) -> Binding {
        let place = format!("on the node of volume {}, which the task needs too:", deciding.name);
        if let Some(reason) = self.explain_sibling(volumes, node, &place) {
            return Binding::Blocked(reason);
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

        // The lowest entry wins. So a copy that the slot itself has used wins even on a node that
        // cannot run the task.
        let mut homes = Vec::new();
        for volume in volumes {
            let is_bind = is_bind_path(&volume.name);
            let likely = self.records.likely_homes(volume, &self.owner.current.spec, self.task);
            for (rank, node) in likely {
                let is_guess = rank > HomeRank::Former;
                let is_empty = volume.copies[&node].condition == CopyCondition::Empty;
                homes.push((is_guess, !suits(node), rank, is_empty, is_bind, node, &volume.name));
            }
        }

        match homes.into_iter().min() {
            Some((.., node, name)) => Binding::Home { node, volume: name.clone() },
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
            let preferred = homes
                .map(|(node, _)| node)
                .find(|node| self.task.slot == 1 && !excluded.contains(node));
            return Binding::New { excluded, preferred };
        }

        // Each node that could run the task is excluded.
        let obstacle = volumes.iter().find_map(|volume| {
            let mut copies = volume.copies.iter().filter(|(_, copy)| {
                candidates().any(|node| node.api.description.hostname == copy.hostname)
            });
            copies.find_map(|(node, _)| self.records.obstacle(volume, *node))
        });

        if let Some(reason) = obstacle {
            return Binding::Blocked(reason);
        }

        let place = "on each node that the task could use: add a node,";
        let sibling = candidates().find_map(|node| self.explain_sibling(volumes, node.id(), place));
        match sibling {
            Some(reason) => Binding::Blocked(reason),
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

    fn explain_sibling(&self, volumes: &[&Volume], node: NodeId, place: &str) -> Option<String> {
        let name = &volumes.iter().find(|volume| self.has_sibling(volume, node))?.name;
        if self.writers().is_some() {
            return Some(format!(
                "volume {name} has another replica as its writer: \
                 lower the replicas, or allow several with the label {WRITERS_LABEL}=many"
            ));
        }

        Some(format!(
            "volume {name} has another replica as its writer {place} \
             lower the replicas, or allow several writers with the label {SHARED_LABEL}"
        ))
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

        match self.writers() {
            Some(writers) => writers == VolumeWriters::One,
            None => !self.has_equal_writer(volume),
        }
    }

    /// Whether another service writes the volume too, so that the specs ask for several writers.
    fn has_equal_writer(&self, volume: &Volume) -> bool {
        let spec = &self.owner.current.spec;
        let is_labelled = |spec: &ServiceSpec| {
            sticky_label(&spec.labels) == Some(true)
                || volume.sticky_service.as_ref() == Some(&spec.name)
        };

        // A database with the label does not share its files because a helper without it mounts
        // them.
        let others = self.records.users.beside(&volume.name, spec);

        others
            .iter()
            .filter(|user| user.is_writer && user.is_stored)
            .any(|user| !is_labelled(spec) || is_labelled(user.spec))
    }

    /// Returns the node that has the slot's data, and a volume on it.
    fn find_data<'v>(
        &self,
        volumes: &[&'v Volume],
    ) -> Result<Option<(NodeId, &'v Volume)>, String> {
        let mut chosen = volumes.iter().find_map(|volume| Some((self.own_copy(volume)?, *volume)));

        for volume in volumes {
            // A volume in which the slot has no copy follows the node that is already settled.
            let settled = chosen.map(|(node, _)| node).or(self.task.node_id);
            let present = settled.filter(|node| {
                volume.state_on(*node).is_some_and(|state| state != CopyState::Kept)
            });
            let node = match self.own_copy(volume).or(present) {
                Some(known) => Some(known),
                None => self.choose_copy(volume)?,
            };
            let Some(node) = node else { continue };

            let (first_node, first) = *chosen.get_or_insert((node, volume));
            if first_node != node {
                return Err(format!(
                    "volume {} is on node {}, and volume {} is on node {}: \
                     bring them together with `swarm volume move`",
                    first.name,
                    first.copies[&first_node].hostname,
                    volume.name,
                    volume.copies[&node].hostname
                ));
            }
        }

        Ok(chosen)
    }

    fn own_copy(&self, volume: &Volume) -> Option<NodeId> {
        let slot = lasting_slot(self.task)?;
        volume
            .homes()
            .find(|(_, copy)| copy.has_slot(&self.owner.current.spec.name, slot))
            .map(|(node, _)| node)
    }

    /// Chooses the copy for a slot that has none. `None` stands for a new one.
    fn choose_copy(&self, volume: &Volume) -> Result<Option<NodeId>, String> {
        let state = self.records.state;
        let name = &volume.name;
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

        // A job avoids the copy of a slot that scaling has removed, and then returns to the one
        // that it has used.
        if lasting_slot(self.task).is_none() {
            let rank = |(node, copy): &(NodeId, &VolumeCopy)| {
                let is_live = has_live_slot(state, copy);
                (self.fits(*node), is_live, copy.slots.contains_key(&spec.name))
            };
            let best = copies.iter().map(rank).max();
            copies.retain(|copy| Some(rank(copy)) == best);
            if is_bind_path(name) {
                copies.truncate(1);
            }
        }

        // A task that shares data joins the only copy.
        if is_shared
            && let [(node, _)] = &copies[..]
            && (self.writers().is_some() || !self.has_sibling(volume, *node))
        {
            return Ok(Some(*node));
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

        // No copy is free, so the slot gets a new one.
        let Some(&(first, _)) = copies.first() else {
            let is_full = volume.copies.len() >= COPIES_MAX;
            return if is_full {
                Err(format!(
                    "volume {name} is on {COPIES_MAX} nodes: add {{{{.Task.Slot}}}} to its name"
                ))
            } else {
                Ok(None)
            };
        };

        copies.retain(|(node, _)| self.fits(*node));
        if copies.is_empty() && is_bind_path(name) {
            // Each host has its own files under a path such as `/var/log`.
            return Ok(None);
        }

        // If each copy gets a slot, no choice leaves data unused.
        let takers =
            if is_shared && !joins_others { 1 } else { self.count_slots_without_copy(volume) };
        if copies.len() as u64 <= takers {
            let same_slot = copies
                .iter()
                .find(|(_, copy)| copy.slots.values().any(|slots| slots.contains(&self.task.slot)));
            return match same_slot.or(copies.first()) {
                Some((node, _)) => Ok(Some(*node)),
                // The constraints exclude each copy: the task waits instead of starting empty.
                None => Ok(Some(first)),
            };
        }

        let hosts: BTreeSet<&str> =
            copies.iter().take(NAMED_NODES_MAX).map(|(_, copy)| copy.hostname.as_str()).collect();
        let hosts = Vec::from_iter(hosts).join(", ");
        Err(format!(
            "volume {name} is on {} nodes ({hosts}): \
             choose one with a constraint, or with `swarm volume adopt {name} NODE`",
            copies.len()
        ))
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
        let moves = volumes.iter().filter_map(|volume| self.records.move_of(volume));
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
        let placements = users.filter_map(|user| user.spec.task_template.placement.as_ref());
        let constraints =
            Vec::from_iter(placements.flat_map(|placement| {
                parse_constraints(&placement.constraints).unwrap_or_default()
            }));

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
