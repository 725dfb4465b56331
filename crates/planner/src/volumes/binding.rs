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
use swarm_state::{CopyState, Node, Service, Task, Volume, VolumeCopy};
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
        if let Some(reason) = task
            .service_id
            .and_then(|id| explain_unlisted_writer(self.state, self.state.service(id)?))
        {
            return Binding::Blocked(reason);
        }
        let volumes: Vec<&Volume> =
            names.iter().filter_map(|name| self.get(name)).map(|volume| &**volume).collect();
        let owner = task.service_id.and_then(|id| owner_of(self.state, id));
        let written = written(slot_claims(self.state, task.spec, task.slot));
        let binding = owner.map_or(Binding::Unbound, |owner| {
            SlotRequest { records: self, templates, owner, task, written }.bind(&names, &volumes)
        });
        let Some(node) = task.node_id.or(binding.home()) else { return binding };
        let damage = |volume: &Volume| {
            let copy = volume.copies.get(&node).filter(|_| binding.home().is_some())?;
            let (cause, advice) = copy.condition.explain(&volume.name, &copy.hostname)?;
            let restore = restore_command(self.state, &volume.name, node)
                .map(|command| format!("return to its backup with `{command}`, "));
            Some(format!("{cause}: {}{advice}", restore.unwrap_or_default()))
        };
        let mut claimed =
            volumes.iter().filter(|volume| owner.is_some() || !is_bind_path(&volume.name));
        claimed
            .find_map(|volume| self.obstacle(volume, node).or_else(|| damage(volume)))
            .map_or(binding, Binding::Blocked)
    }

    /// Returns why no task may mount the volume on this node.
    fn obstacle(&self, volume: &Volume, node: NodeId) -> Option<String> {
        let name = &volume.name;
        if let Some(reason) = explain_restore(self, volume, node) {
            return Some(reason);
        }
        if let Some(moving) = self.move_of(volume).filter(|moving| moving.restore.is_none())
            && [moving.source, moving.target].contains(&node)
            && (moving.phase != MovePhase::Copying
                || volume.current_copies().all(|(id, _)| id != node))
        {
            return Some(format!(
                "volume {name} is moving to node {}",
                self.state.hostname(moving.target)
            ));
        }
        let host = &volume.copies.get(&node).filter(|copy| copy.state == CopyState::Kept)?.hostname;
        let is_up =
            self.state.node(node).is_some_and(|node| node.api.status.state != NodeState::Down);
        let command = if is_up && !is_bind_path(name) { "rm" } else { "forget" };
        Some(format!(
            "volume {name} has an outdated copy on node {host}: drop it with `swarm volume {command} --node {host} {name}`, \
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
        let [on, from] = ["node", "from"].map(|flag| {
            if has_several { format!("--{flag} {host} {name}") } else { name.to_owned() }
        });
        let restore = restore_command(self.state, name, node)
            .map(|command| format!("restore its backup with `{command}`, "))
            .unwrap_or_default();
        let Some(node) = self.state.node(node) else {
            return format!(
                "volume {name} is on node {host}, which was removed: run `swarm volume adopt {from} NODE` if the host has joined again, \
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
        if let Some(name) = self.written.first().filter(|_| self.task.canary) {
            return Binding::Blocked(format!(
                "volume {name} allows no canary, which would start empty or be a second writer"
            ));
        }
        let is_sticky = names.iter().any(|name| self.records.is_sticky_data(name, spec))
            || self.records.has_sticky_data(self.owner);
        if !is_sticky && accepts_loss(spec) {
            return Binding::Unbound;
        }
        if names.iter().any(|name| !is_bind_path(name) && self.records.get(name).is_none()) {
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
            !is_bind_path(&volume.name) || !has_volume && self.own_copy(volume).is_some()
        };
        let (deciding, paths): (Vec<_>, Vec<_>) = volumes.iter().copied().partition(decides);
        match self.find_data(&deciding).transpose().or_else(|| self.find_data(&paths).transpose()) {
            Some(Ok((node, volume))) => {
                let place =
                    format!("on the node of volume {}, which the task needs too:", volume.name);
                // The error of the task then offers the restore.
                let state = self.records.state;
                let saved = volumes.iter().find(|it| {
                    is_node_gone(state, node)
                        && it.copies.contains_key(&node)
                        && backup_of(state, &it.name, node).is_some()
                });
                let volume = saved.unwrap_or(&volume).name.clone();
                self.explain_sibling(volumes, node, &place)
                    .map_or(Binding::Node { node, volume }, Binding::Blocked)
            }
            Some(Err(reason)) => Binding::Blocked(reason),
            None => self.bind_new(volumes),
        }
    }

    fn find_home(&self, volumes: &[&Volume]) -> Binding {
        let suits = |node| {
            self.records.state.node(node).is_some_and(|node| may_become_ready(node))
                && self.fits(node)
        };
        let homes = volumes.iter().flat_map(|volume| {
            self.records.likely_homes(volume, &self.owner.current.spec, self.task).into_iter().map(
                |(rank, node)| {
                    let is_empty = volume.copies[&node].condition == CopyCondition::Empty;
                    (
                        rank > HomeRank::Former,
                        !suits(node),
                        rank,
                        is_empty,
                        is_bind_path(&volume.name),
                        node,
                        &volume.name,
                    )
                },
            )
        });
        homes.min().map_or(Binding::Unbound, |(.., node, name)| Binding::Home {
            node,
            volume: name.clone(),
        })
    }

    /// Whether the constraints allow the node. A removed node passes.
    fn fits(&self, node: NodeId) -> bool {
        self.records
            .state
            .node(node)
            .zip(self.templates.get(self.task.spec))
            .is_none_or(|(node, template)| template.fits(node))
    }

    /// Names an outdated copy or another replica if the task has no other node.
    fn bind_new(&self, volumes: &[&Volume]) -> Binding {
        let related = self.related_data();
        let excluded = self.excluded_nodes(volumes, &related);
        let candidates = || {
            self.records.state.nodes().filter(|node| {
                self.task
                    .node_id
                    .map_or(is_ready(node) && self.fits(node.id()), |own| own == node.id())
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
        let obstacle = volumes.iter().find_map(|volume| {
            let mut copies = volume.copies.iter().filter(|(_, copy)| {
                candidates().any(|node| node.api.description.hostname == copy.hostname)
            });
            copies.find_map(|(node, _)| self.records.obstacle(volume, *node))
        });
        let reason = obstacle.or_else(|| {
            candidates().find_map(|node| {
                self.explain_sibling(
                    volumes,
                    node.id(),
                    "on each node that the task could use: add a node,",
                )
            })
        });
        reason.map_or(Binding::New { excluded, preferred: None }, Binding::Blocked)
    }

    /// Returns the names that must be on one node, because a chain of services mounts them
    /// together.
    fn related_data(&self) -> BTreeSet<String> {
        let mut unvisited = Vec::from_iter(slot_data(self.records.state, self.task.spec, 1));
        let mut names = BTreeSet::from_iter(unvisited.clone());
        while let Some(name) = unvisited.pop() {
            for user in self.records.users.beside(&name, &self.owner.current.spec) {
                let mounted = spec_claims(user.spec, None, 1).map(|(name, _)| name);
                unvisited.extend(
                    mounted.filter(|name| !is_bind_path(name) && names.insert(name.clone())),
                );
            }
        }
        names
    }

    fn explain_sibling(&self, volumes: &[&Volume], node: NodeId, place: &str) -> Option<String> {
        let name = &volumes.iter().find(|volume| self.has_sibling(volume, node))?.name;
        if self.writers().is_some() {
            return Some(format!(
                "volume {name} has another replica as its writer: lower the replicas, or allow several with the label {WRITERS_LABEL}=many"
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
        let is_labelled = |spec: &ServiceSpec| {
            sticky_label(&spec.labels) == Some(true)
                || volume.sticky_service.as_ref() == Some(&spec.name)
        };
        // A database with the label does not share its files because a helper without it mounts
        // them.
        let has_equal_writer = || {
            let mut writers = self
                .records
                .users
                .beside(&volume.name, spec)
                .into_iter()
                .filter(|user| user.is_writer && user.is_stored);
            writers.any(|user| !is_labelled(spec) || is_labelled(user.spec))
        };
        let copy = volume.copies.get(&node).filter(|copy| {
            copy.condition != CopyCondition::Exempt && self.written.contains(&volume.name)
        });
        copy.is_some_and(|copy| {
            !copy.has_slot(&spec.name, self.task.slot) && self.is_of_other_slot(node, copy)
        }) && self
            .writers()
            .map_or_else(|| !has_equal_writer(), |writers| writers == VolumeWriters::One)
    }

    /// Returns the node that has the slot's data, and a volume on it.
    fn find_data<'v>(
        &self,
        volumes: &[&'v Volume],
    ) -> Result<Option<(NodeId, &'v Volume)>, String> {
        let mut chosen = volumes.iter().find_map(|volume| Some((self.own_copy(volume)?, *volume)));
        for volume in volumes {
            let settled = chosen.map(|(node, _)| node).or(self.task.node_id);
            let present = settled.filter(|node| {
                volume.state_on(*node).is_some_and(|state| state != CopyState::Kept)
            });
            let known = self.own_copy(volume).or(present);
            let Some(node) = (if known.is_some() { known } else { self.choose_copy(volume)? })
            else {
                continue;
            };
            let (first_node, first) = *chosen.get_or_insert((node, volume));
            if first_node != node {
                return Err(format!(
                    "volume {} is on node {}, and volume {} is on node {}: bring them together with `swarm volume move`",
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
        let has_service = |(_, copy): &(NodeId, &VolumeCopy)| {
            copy.slots.keys().any(|service| state.service_named(service).is_some())
        };
        let joins_others = is_shared && copies.iter().any(has_service);
        if joins_others {
            copies.retain(has_service);
        }
        // A job avoids the copy of a slot that scaling has removed, and then returns to the one
        // that it has used.
        let is_live = |copy: &VolumeCopy| {
            copy.slots.iter().any(|(name, slots)| {
                state
                    .service_named(name)
                    .zip(slots.first())
                    .is_some_and(|(it, slot)| *slot <= replicas(it))
            })
        };
        if lasting_slot(self.task).is_none() {
            let rank = |(node, copy): &(NodeId, &VolumeCopy)| {
                (self.fits(*node), is_live(copy), copy.slots.contains_key(&spec.name))
            };
            let best = copies.iter().map(rank).max();
            copies.retain(|copy| Some(rank(copy)) == best);
            copies.truncate(if is_bind_path(name) { 1 } else { usize::MAX });
        }
        if let (true, [(node, _)]) = (is_shared, &copies[..])
            && (self.writers().is_some() || !self.has_sibling(volume, *node))
        {
            return Ok(Some(*node));
        }
        copies.retain(|(node, copy)| !self.is_of_other_slot(*node, copy));
        let inherits = |(_, copy): &(NodeId, &VolumeCopy)| {
            lasting_slot(self.task).is_some_and(|slot| is_inherited(state, copy, slot))
        };
        if copies.iter().any(inherits) {
            copies.retain(inherits);
        }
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
            return Ok(Some(same_slot.or(copies.first()).map_or(first, |(node, _)| *node)));
        }
        let hosts: BTreeSet<&str> =
            copies.iter().take(NAMED_NODES_MAX).map(|(_, copy)| copy.hostname.as_str()).collect();
        let hosts = Vec::from_iter(hosts).join(", ");
        Err(format!(
            "volume {name} is on {} nodes ({hosts}): choose one with a constraint, or with `swarm volume adopt {name} NODE`",
            copies.len()
        ))
    }

    /// Whether the task needs the data of other tasks, instead of a copy for its own slot.
    fn shares(&self, volume: &Volume) -> bool {
        lasting_slot(self.task).is_none()
            || self.writers().is_some()
            || !self.written.contains(&volume.name)
            || self
                .records
                .users
                .beside(&volume.name, &self.owner.current.spec)
                .iter()
                .any(|user| user.is_stored)
    }

    /// A slot above the replica count keeps its copy only while it has a task, because a new
    /// service numbers its slots from 1.
    fn is_of_other_slot(&self, node: NodeId, copy: &VolumeCopy) -> bool {
        let Some(slots) =
            lasting_slot(self.task).and(copy.slots.get(&self.owner.current.spec.name))
        else {
            return false;
        };
        slots.first().is_some_and(|slot| *slot <= replicas(self.owner))
            || self
                .records
                .state
                .tasks_of_node(node)
                .any(|task| task.service_id == Some(self.owner.id) && is_desired(task))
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
        total.saturating_sub(slots.map(|slots| slots.range(..=total).count() as u64).sum()).max(1)
    }

    /// A new copy avoids outdated copies, moves and other replicas. It also avoids the nodes that a
    /// related service cannot use, if another node remains.
    fn excluded_nodes(&self, volumes: &[&Volume], related: &BTreeSet<String>) -> BTreeSet<NodeId> {
        let state = self.records.state;
        let moves = volumes.iter().filter_map(|volume| self.records.move_of(volume));
        let mut excluded: BTreeSet<NodeId> =
            moves.flat_map(|moving| [moving.source, moving.target]).collect();
        for (id, copy) in volumes
            .iter()
            .flat_map(|volume| &volume.copies)
            .filter(|(_, copy)| copy.state == CopyState::Kept)
        {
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
                && constraints.iter().all(|it| it.matches(node))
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
