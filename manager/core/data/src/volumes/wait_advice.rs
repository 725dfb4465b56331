//! Says why a task cannot run on the node of its data, and which commands free it.
//!
//! For example, `data` has moved from n1 to n2, and n2 dies. The operator can start n2, return to the
//! copy on n1, or give the data up. No task mounts the kept copy on n1, so the last choice is offered
//! only if a third node can run the task.

use super::{
    members::MemberVolume,
    missing_data::advise_restore,
    mounts::{owner_of, slot_data},
    records::{VolumeRecords, find_kept_copy},
    replaced_copies::to_whole_seconds,
};
use swarm_specs::{predicates::is_ready, project_node::find_project_node, template::Template};
use swarm_state::{CopyState, Node, Service, Volume, VolumeCopy};
use swarm_types::{
    Availability, NodeId, NodeState,
    causes::Filter,
    claims::{CopyCondition, is_bind_path},
    volumes::STICKY_LABEL,
};

/// The copy for which a task waits.
struct AwaitedCopy<'r, 'a> {
    records: &'r VolumeRecords<'a>,
    template: &'r Template,
    volume: &'r Volume,
    node: NodeId,
    copy: &'r VolumeCopy,
}

impl VolumeRecords<'_> {
    /// Returns the error of a task with this template that cannot run on the node of its volume.
    ///
    /// `filter` rejects that node. It is `None` for a sidecar whose primary is elsewhere.
    pub fn explain_wait(
        &self,
        template: &Template,
        name: &str,
        node: NodeId,
        filter: Option<Filter>,
    ) -> String {
        let recorded = self.get(name).and_then(|volume| Some((volume, volume.copies.get(&node)?)));
        let Some((volume, copy)) = recorded else {
            return format!("volume {name} is on node {}", self.state.hostname(node));
        };

        let awaited = AwaitedCopy { records: self, template, volume, node, copy };
        let (host, detail) = match self.state.node(node) {
            Some(node) => (&node.api.description.hostname, awaited.explain_node(node, filter)),
            None => (&copy.hostname, awaited.explain_removed_node()),
        };
        format!("volume {name} is on node {host}, which {detail}")
    }
}

impl AwaitedCopy<'_, '_> {
    fn explain_removed_node(&self) -> String {
        format!(
            "was removed: run `swarm volume adopt {} NODE` if the host has joined again, {}",
            self.format_selection(self.volume, "from"),
            self.advise_on_loss()
        )
    }

    fn explain_node(&self, node: &Node, filter: Option<Filter>) -> String {
        let moving = self.advise_move();

        match (node.api.status.state, node.api.spec.availability) {
            (NodeState::Down, _) => format!("is down: start it, {}", self.advise_on_loss()),
            (_, Availability::Drain) => format!("is drained: activate it, or {moving}"),
            (_, Availability::Pause) => format!("is paused: activate it, or {moving}"),
            _ if !is_ready(node) => "is not ready".to_owned(),
            _ if filter == Some(Filter::DiskFull) => {
                format!("has a full disk: free some space, or {moving}")
            }
            _ => {
                let failure = filter.map_or("its primary is on another node", Filter::describe);
                let label = self.advise_label();
                format!("cannot run the task ({failure}): change the service, or {moving}{label}")
            }
        }
    }

    fn advise_move(&self) -> String {
        let name = &self.volume.name;
        let from = self.format_selection(self.volume, "from");
        let is_tied = self
            .list_services()
            .into_iter()
            .any(|service| find_project_node(self.records.state, service) == Some(self.node));

        if is_bind_path(name) || self.records.is_plugin_volume(name) {
            format!("copy the files and run `swarm volume adopt --force {from} NODE`")
        } else if is_tied {
            format!(
                "give the tied services the constraint node.hostname==NODE, deploy with --detach, \
                 run `swarm volume move {from} NODE`, and deploy again"
            )
        } else {
            format!("run `swarm volume move {from} NODE`")
        }
    }

    /// Lists the choices without the node. The text continues a list.
    fn advise_on_loss(&self) -> String {
        let state = self.records.state;
        let name = &self.volume.name;
        let restore = advise_restore(state, name, self.node)
            .map(|restore| format!("restore its backup with {restore}, "))
            .unwrap_or_default();
        let label = self.advise_label();

        // One command gives up all data of a member. It must not return to old files alone.
        let members = MemberVolume::of_copy(state, name, self.node);
        if members.is_some_and(|members| members.has_peer_beside(self.node)) {
            let forget = self.format_forget(self.volume);
            return format!(
                "{restore}or start this member empty on another node with {forget}{label}"
            );
        }

        let commands = self.list_volumes().into_iter().map(|volume| self.format_forget(volume));
        let forget = format!("give up the data with {}", Vec::from_iter(commands).join(" and "));

        match self.advise_return() {
            None => format!("{restore}or {forget}{label}"),
            Some(returning) if self.has_free_node() => {
                format!("{restore}{returning}, or {forget}{label}")
            }
            Some(returning) => format!("{restore}or {returning}"),
        }
    }

    /// Offers the former copy with the latest writes, of those whose node can run the task.
    fn advise_return(&self) -> Option<String> {
        let mut former_copies = Vec::new();
        for node in self.list_suitable_nodes() {
            let Some(copy) = self.volume.copies.get(&node.id()) else { continue };
            let Some(replacement) = copy.replacement else { continue };

            let has_files =
                matches!(copy.condition, CopyCondition::Unchecked | CopyCondition::Present);
            // The copy of another replica has another successor.
            let is_predecessor = replacement.successor == Some(self.node);
            if copy.state == CopyState::Kept && has_files && is_predecessor {
                former_copies.push((replacement.at, node));
            }
        }

        let (replaced_at, target) = former_copies.into_iter().max_by_key(|(at, _)| *at)?;
        let host = &target.api.description.hostname;

        let mut commands = Vec::new();
        for volume in self.list_volumes() {
            if volume.state_on(target.id()) == Some(CopyState::Kept) {
                let from = self.format_selection(volume, "from");
                commands.push(format!("`swarm volume adopt --force {from} {host}`"));
            } else {
                // The task has gained this volume after the move.
                commands.push(self.format_forget(volume));
            }
        }

        Some(format!(
            "return to the copy on node {host}, which lacks the writes since {}, with {}",
            to_whole_seconds(replaced_at),
            commands.join(" and ")
        ))
    }

    /// Returns no text if the label would not free the task, or if a label asks for the wait.
    fn advise_label(&self) -> String {
        let is_declared = self.list_services().into_iter().any(|service| {
            self.records.is_declared_sticky(&self.volume.name, &service.current.spec)
        });
        let has_only_kept_copies = !self.list_suitable_nodes().is_empty() && !self.has_free_node();

        if is_declared || self.volume.move_id.is_some() || has_only_kept_copies {
            return String::new();
        }
        format!("; with the label {STICKY_LABEL}=false the task starts without the data")
    }

    /// Whether the task could start empty on a node. It starts on no kept copy.
    fn has_free_node(&self) -> bool {
        let volumes = self.list_volumes();
        self.list_suitable_nodes()
            .into_iter()
            .any(|node| volumes.iter().all(|volume| find_kept_copy(volume, node).is_none()))
    }

    fn list_suitable_nodes(&self) -> Vec<&Node> {
        let nodes = self.records.state.nodes().map(|node| &**node);
        nodes
            .filter(|node| node.id() != self.node && is_ready(node) && self.template.fits(node))
            .collect()
    }

    /// Returns this volume, and the other data that the slot has on the node. Each would hold the
    /// task in turn.
    fn list_volumes(&self) -> Vec<&Volume> {
        let state = self.records.state;
        let owner = self.template.spec.service_id.and_then(|id| owner_of(state, id));
        let slot = owner.and_then(|owner| self.copy.slots.get(&owner.current.spec.name)?.first());

        let mut volumes = vec![self.volume];
        for name in slot_data(state, self.template.spec.id, slot.copied().unwrap_or(1)) {
            if name != self.volume.name
                && let Some(volume) = self.records.get(&name)
                && volume.homes().any(|(home, _)| home == self.node)
            {
                volumes.push(volume.as_ref());
            }
        }
        volumes
    }

    fn list_services(&self) -> Vec<&Service> {
        let state = self.records.state;
        let services = self.copy.slots.keys().filter_map(|name| state.service_named(name));
        services.map(|service| &**service).collect()
    }

    fn format_forget(&self, volume: &Volume) -> String {
        format!("`swarm volume forget {}`", self.format_selection(volume, "node"))
    }

    /// Returns the arguments that name the copy of `volume` on the node.
    fn format_selection(&self, volume: &Volume, flag: &str) -> String {
        if volume.current_copies().nth(1).is_some() {
            format!("--{flag} {} {}", self.copy.hostname, volume.name)
        } else {
            volume.name.clone()
        }
    }
}
