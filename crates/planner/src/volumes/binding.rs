//! Decides on which nodes the volumes of a task allow it to run.

use super::{
    mounts::{is_sticky, owner_of, slot_volumes},
    records::{COPIES_MAX, VolumeRecords, lasting_slot},
};
use crate::{
    predicates::{is_desired, is_ready},
    service_status::replicas,
    specs::template::Templates,
};
use std::collections::BTreeSet;
use swarm_state::{CopyState, Node, Service, Task, Volume, VolumeCopy};
use swarm_types::{
    Availability, NodeId, NodeState,
    volumes::{MovePhase, is_local_volume, sticky_label},
};

/// Starts the error of every task that waits because of a volume.
pub(crate) const REASON_PREFIX: &str = "volume ";
/// An error names at most this many nodes.
const NAMED_NODES_MAX: usize = 5;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Binding {
    Unbound,
    /// A volume has no record. The leader first asks the nodes, because the operator may have filled it.
    Search,
    /// The slot has no data yet.
    New {
        excluded: BTreeSet<NodeId>,
    },
    Node {
        node: NodeId,
        volume: String,
    },
    /// Holds the reason.
    Blocked(String),
}

impl Binding {
    pub(crate) fn allows(&self, candidate: NodeId) -> bool {
        match self {
            Self::Unbound => true,
            Self::New { excluded } => !excluded.contains(&candidate),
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
}

impl VolumeRecords<'_> {
    /// `task` has a node only if it can run on no other: it is global, a sidecar, or the successor in a move.
    pub(crate) fn binding(&self, task: &Task, templates: &Templates) -> Binding {
        let names = slot_volumes(self.state, task.spec, task.slot);
        if names.is_empty() || super::queries::awaits_volumes(self.state, task) {
            return Binding::Unbound;
        }
        let volumes: Vec<&Volume> = names.iter().filter_map(|name| self.get(name)).map(|volume| &**volume).collect();
        let binding = match task.service_id.and_then(|id| owner_of(self.state, id)) {
            Some(owner) => SlotRequest { records: self, templates, owner, task }.bind(&volumes, volumes.len() == names.len()),
            None => Binding::Unbound,
        };
        let node = task.node_id.or(if let Binding::Node { node, .. } = binding { Some(node) } else { None });
        node.and_then(|node| volumes.iter().find_map(|volume| self.obstacle(volume, node))).map_or(binding, Binding::Blocked)
    }

    /// Returns why no task may mount the volume on this node.
    fn obstacle(&self, volume: &Volume, node: NodeId) -> Option<String> {
        let name = &volume.name;
        if let Some(moving) = self.move_of(volume)
            && (moving.target == node || moving.source == node && moving.phase != MovePhase::Copying)
        {
            return Some(format!("volume {name} is moving to node {}", self.state.hostname(moving.target)));
        }
        let host = &volume.copies.get(&node).filter(|copy| copy.state == CopyState::Kept)?.hostname;
        let command = if self.state.node(node).is_some_and(|node| node.api.status.state != NodeState::Down) { "rm" } else { "forget" };
        Some(format!(
            "volume {name} has an outdated copy on node {host}: drop it with `swarm volume {command} --node {host} {name}`, \
             or return to it with `swarm volume adopt {name} {host}`"
        ))
    }

    /// Returns the error of a task that cannot run on the node of its volume. `failure` applies if that node accepts tasks.
    pub(crate) fn explain_wait(&self, name: &str, node: NodeId, failure: &str) -> String {
        let Some(node) = self.state.node(node) else {
            let host = self.get(name).and_then(|volume| volume.copies.get(&node)).map_or("", |copy| &copy.hostname);
            return format!(
                "volume {name} is on node {host}, which was removed: run `swarm volume adopt {name} NODE` if the host has joined again, \
                 or give up the data with `swarm volume forget {name}`"
            );
        };
        let moving = format!("run `swarm volume move {name} NODE`");
        let detail = match (node.api.status.state, node.api.spec.availability) {
            (NodeState::Down, _) => format!("is down: start it, or give up the data with `swarm volume forget {name}`"),
            (_, Availability::Drain) => format!("is drained: activate it, or {moving}"),
            (_, Availability::Pause) => format!("is paused: activate it, or {moving}"),
            _ if !is_ready(node) => "is not ready".to_owned(),
            _ => format!("cannot run the task ({failure}): change the service, or {moving}"),
        };
        format!("volume {name} is on node {}, which {detail}", node.api.description.hostname)
    }
}

impl SlotRequest<'_, '_> {
    fn bind(&self, volumes: &[&Volume], are_all_recorded: bool) -> Binding {
        let state = self.records.state;
        let spec = &self.owner.current.spec;
        let is_bound = is_sticky(state, spec)
            || volumes.iter().any(|volume| self.records.binds(volume, self.owner))
            || sticky_label(&spec.labels).is_none() && self.sharers().iter().any(|other| is_sticky(state, &other.current.spec));
        if !is_bound {
            return Binding::Unbound;
        }
        if !are_all_recorded {
            return Binding::Search;
        }
        match self.find_data(volumes) {
            Ok(Some((node, volume))) => Binding::Node { node, volume: volume.name.clone() },
            Ok(None) => self.bind_new(volumes),
            Err(reason) => Binding::Blocked(reason),
        }
    }

    /// Names an outdated copy if the task has no other node.
    fn bind_new(&self, volumes: &[&Volume]) -> Binding {
        let excluded = self.excluded_nodes(volumes);
        let template = self.templates.get(self.task.spec);
        let candidates = || self.records.state.nodes().filter(|node| is_ready(node) && template.is_none_or(|template| template.fits(node)));
        if excluded.is_empty() || candidates().any(|node| !excluded.contains(&node.id())) {
            return Binding::New { excluded };
        }
        let obstacle = volumes.iter().find_map(|volume| {
            let mut copies =
                volume.copies.iter().filter(|(_, copy)| candidates().any(|node| node.api.description.hostname == copy.hostname));
            copies.find_map(|(node, _)| self.records.obstacle(volume, *node))
        });
        obstacle.map_or(Binding::New { excluded }, Binding::Blocked)
    }

    fn sharers(&self) -> Vec<&Service> {
        let names = slot_volumes(self.records.state, self.task.spec, 1);
        names.iter().flat_map(|name| self.records.sharers(name, self.owner)).collect()
    }

    /// Returns the node that has the slot's data, and a volume on it.
    fn find_data<'v>(&self, volumes: &[&'v Volume]) -> Result<Option<(NodeId, &'v Volume)>, String> {
        let mut chosen = volumes.iter().find_map(|volume| Some((self.own_copy(volume)?, *volume)));
        for volume in volumes {
            let settled = chosen.map(|(node, _)| node).or(self.task.node_id);
            let present = settled.filter(|node| volume.state_on(*node).is_some_and(|state| state != CopyState::Kept));
            let known = self.own_copy(volume).or(present);
            let Some(node) = (if known.is_some() { known } else { self.choose_copy(volume)? }) else { continue };
            let (first_node, first) = *chosen.get_or_insert((node, volume));
            if first_node != node {
                return Err(format!(
                    "volume {} is on node {}, and volume {} is on node {}: bring them together with `swarm volume move`",
                    first.name, first.copies[&first_node].hostname, volume.name, volume.copies[&node].hostname
                ));
            }
        }
        Ok(chosen)
    }

    fn own_copy(&self, volume: &Volume) -> Option<NodeId> {
        let slot = lasting_slot(self.task)?;
        volume.current_copies().find(|(_, copy)| copy.has_slot(&self.owner.current.spec.name, slot)).map(|(node, _)| node)
    }

    /// Chooses the copy for a slot that has none. `None` stands for a new one.
    fn choose_copy(&self, volume: &Volume) -> Result<Option<NodeId>, String> {
        let state = self.records.state;
        let name = &volume.name;
        let is_shared = self.shares(volume);
        let mut copies: Vec<_> = volume.current_copies().collect();
        let has_service = |(_, copy): &(NodeId, &VolumeCopy)| copy.slots.keys().any(|service| state.service_named(service).is_some());
        let joins_others = is_shared && copies.iter().any(has_service);
        if joins_others {
            copies.retain(has_service);
        }
        if let (true, [(node, _)]) = (is_shared, &copies[..]) {
            return Ok(Some(*node));
        }
        copies.retain(|(node, copy)| !self.is_of_other_slot(*node, copy));
        let Some(&(first, _)) = copies.first() else {
            let is_full = volume.copies.len() >= COPIES_MAX;
            return if is_full {
                Err(format!("volume {name} is on {COPIES_MAX} nodes: add {{{{.Task.Slot}}}} to its name"))
            } else {
                Ok(None)
            };
        };
        let template = self.templates.get(self.task.spec);
        copies.retain(|(node, _)| state.node(*node).zip(template).is_none_or(|(node, template)| template.fits(node)));
        // If each copy gets a slot, no choice leaves data unused.
        let takers = if is_shared && !joins_others { 1 } else { self.count_slots_without_copy(volume) };
        if copies.len() as u64 <= takers {
            let same_slot = copies.iter().find(|(_, copy)| copy.slots.values().any(|slots| slots.contains(&self.task.slot)));
            return Ok(Some(same_slot.or(copies.first()).map_or(first, |(node, _)| *node)));
        }
        let hosts: BTreeSet<&str> = copies.iter().take(NAMED_NODES_MAX).map(|(_, copy)| copy.hostname.as_str()).collect();
        let hosts = Vec::from_iter(hosts).join(", ");
        Err(format!(
            "volume {name} is on {} nodes ({hosts}): choose one with a constraint, or with `swarm volume adopt {name} NODE`",
            copies.len()
        ))
    }

    /// Whether the task needs the data of other tasks, instead of a copy for its own slot.
    fn shares(&self, volume: &Volume) -> bool {
        let spec = &self.owner.current.spec;
        let mounts = spec.task_template.container_spec.iter().flat_map(|container| &container.mounts);
        let only_reads = mounts.filter(|mount| is_local_volume(mount) && mount.source == volume.name).map(|mount| mount.read_only).min();
        lasting_slot(self.task).is_none() || only_reads == Some(true) || self.records.sharers(&volume.name, self.owner).next().is_some()
    }

    /// A slot above the replica count keeps its copy only while it has a task, because a new service numbers its slots from 1.
    fn is_of_other_slot(&self, node: NodeId, copy: &VolumeCopy) -> bool {
        let Some(slots) = lasting_slot(self.task).and(copy.slots.get(&self.owner.current.spec.name)) else { return false };
        slots.first().is_some_and(|slot| *slot <= replicas(self.owner))
            || self.records.state.tasks_of_node(node).any(|task| task.service_id == Some(self.owner.id) && is_desired(task))
    }

    /// Counts the slots that mount this name and have no copy, including the slot of the task.
    fn count_slots_without_copy(&self, volume: &Volume) -> u64 {
        let is_in_all_slots = |slot| slot_volumes(self.records.state, self.task.spec, slot + 1).contains(&volume.name);
        if !lasting_slot(self.task).is_some_and(is_in_all_slots) {
            return 1;
        }
        let total = replicas(self.owner);
        let slots = volume.copies.values().filter_map(|copy| copy.slots.get(&self.owner.current.spec.name));
        total.saturating_sub(slots.map(|slots| slots.range(..=total).count() as u64).sum()).max(1)
    }

    /// A new copy avoids outdated copies and moves. It also avoids the nodes that a sharing service cannot use, if another node remains.
    fn excluded_nodes(&self, volumes: &[&Volume]) -> BTreeSet<NodeId> {
        let state = self.records.state;
        let moves = volumes.iter().filter_map(|volume| self.records.move_of(volume));
        let mut excluded: BTreeSet<NodeId> = moves.flat_map(|moving| [moving.source, moving.target]).collect();
        for (id, copy) in volumes.iter().flat_map(|volume| &volume.copies).filter(|(_, copy)| copy.state == CopyState::Kept) {
            // The host may have joined again with a new id.
            let has_copy = |node: &Node| node.id() == *id || node.api.description.hostname == copy.hostname;
            excluded.extend(state.nodes().filter(|node| has_copy(node)).map(|node| node.id()));
        }
        let specs = self.sharers().into_iter().map(|other| other.current.template).chain([self.task.spec]);
        let templates: Vec<_> = specs.filter_map(|spec| self.templates.get(spec)).collect();
        let suits_all = |node: &Node| templates.iter().all(|template| template.fits(node));
        if templates.len() > 1 && self.task.node_id.is_none() && state.nodes().any(|node| suits_all(node)) {
            excluded.extend(state.nodes().filter(|node| !suits_all(node)).map(|node| node.id()));
        }
        excluded
    }
}
