//! Lists the named volumes of all engines, and the recorded ones that no engine reports.

use crate::{Kind, NaturalOrder, Page, Parameters, Reference, SummaryError};
use serde::Serialize;
use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};
use swarm_access::View;
use swarm_data::volumes::task_mounts;
use swarm_health::node_name;
use swarm_protocol::usage::{NamedVolume, UsageRequest, VolumeList};
use swarm_state::{CopyState, Node, State, Task};
use swarm_types::{
    MountType, NodeId, NodeState, SharedSpec, claims::is_bind_path, volumes::expand_source,
};

#[derive(Debug, Clone, Default)]
pub struct ClusterVolumes {
    pub(super) lists: BTreeMap<NodeId, Arc<VolumeList>>,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct VolumePage {
    #[serde(flatten)]
    page: Page<VolumeRow>,
    /// The nodes whose list is absent or incomplete.
    silent_nodes: usize,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct VolumeRow {
    name: String,
    stack: String,
    driver: String,
    node: Reference,
    used_by: Page<String>,
    /// `None` if the cluster has no record of the volume on this node.
    #[schemars(extend("enum" = ["current", "moving", "kept copy", "newer copy", "unreachable", "lost", "outdated", "left behind", null]))]
    state: Option<&'static str>,
}

/// A volume on one node, which may have been removed.
struct Location<'a> {
    name: &'a str,
    stack: &'a str,
    driver: &'a str,
    node: NodeId,
    hostname: &'a str,
}

impl ClusterVolumes {
    /// Returns a request whose response omits the known lists.
    #[must_use]
    pub fn next_request(&self) -> UsageRequest {
        UsageRequest {
            volume_revisions: self
                .lists
                .iter()
                .map(|(node, list)| (*node, list.revision))
                .collect(),
            selection: None,
        }
    }

    /// Returns each name once.
    pub fn visible_names<'a>(&'a self, view: &'a View) -> impl Iterator<Item = &'a str> {
        let mut names = HashSet::new();
        self.lists
            .keys()
            .flat_map(|node| self.visible_on(view, *node))
            .map(|volume| &*volume.name)
            .filter(move |name| names.insert(*name))
    }

    /// Computes the summary `volumes`.
    pub fn summarize(
        &self,
        view: &View,
        parameters: &Parameters,
    ) -> Result<VolumePage, SummaryError> {
        let is_by_node = parameters.sort_key(&["name", "node"])? == "node";
        let only = parameters.node(view)?;
        let nodes = only.map_or_else(|| view.state.nodes().collect(), |node| vec![node]);

        let mut recorded = recorded_locations(view);
        recorded.retain(|(node, _), _| only.is_none_or(|only| only.id() == *node));
        let mut locations = Vec::new();
        for node in &nodes {
            for NamedVolume { name, driver, stack } in self.visible_on(view, node.id()) {
                recorded.remove(&(node.id(), name.as_str()));
                locations.push(Location {
                    name,
                    stack,
                    driver,
                    node: node.id(),
                    hostname: node_name(node),
                });
            }
        }
        locations.extend(recorded.into_values());

        locations.retain(|at| {
            parameters.matches_stack(Some(at.stack)) && parameters.matches(at.name, "")
        });
        let page = parameters.sorted_page(&locations, |&at| {
            (
                is_by_node.then_some(NaturalOrder(at.hostname)),
                NaturalOrder(at.name),
                NaturalOrder(at.hostname),
                at.node,
            )
        });

        let silent_nodes = nodes
            .iter()
            .filter(|node| self.lists.get(&node.id()).is_none_or(|list| list.is_incomplete))
            .count();
        Ok(VolumePage { page: page.map(|location| describe_volume(view, location)), silent_nodes })
    }

    fn visible_on<'a>(
        &'a self,
        view: &'a View,
        node: NodeId,
    ) -> impl Iterator<Item = &'a NamedVolume> {
        let volumes = self.lists.get(&node).into_iter().flat_map(|list| &list.volumes);
        volumes.filter(|volume| view.principal.rights.covers(Some(&volume.stack)))
    }
}

/// A bind has a row only if the operator may need to forget it.
fn recorded_locations(view: &View) -> BTreeMap<(NodeId, &str), Location<'_>> {
    let mut locations = BTreeMap::new();
    for volume in view
        .state
        .volumes()
        .iter()
        .filter(|volume| view.principal.rights.covers(Some(&volume.stack)))
    {
        for (&node, copy) in &volume.copies {
            let is_up =
                view.state.node(node).is_some_and(|node| node.api.status.state != NodeState::Down);
            let needs_no_action = copy.problem().is_none()
                && copy.state != CopyState::Kept
                && (is_up || copy.slots.is_empty());
            if is_bind_path(&volume.name) && needs_no_action {
                continue;
            }

            let driver = if is_bind_path(&volume.name) { "bind" } else { "local" };
            let location = Location {
                name: &volume.name,
                stack: &volume.stack,
                driver,
                node,
                hostname: &copy.hostname,
            };
            locations.insert((node, location.name), location);
        }
    }

    locations
}

/// A service uses a volume while one of its tasks on that node mounts it. The container of an ended
/// task still holds the volume.
fn describe_volume(
    view: &View,
    &Location { name, stack, driver, node: id, hostname }: &Location<'_>,
) -> VolumeRow {
    let state = &view.state;
    let node = state.node(id);
    let record =
        state.volumes().named(name).and_then(|volume| Some((volume, volume.state_on(id)?)));
    let is_kept = record.is_some_and(|(_, copy)| copy == CopyState::Kept);

    let is_user = |task: &Task| match (state.spec(task.spec), node) {
        (Some(spec), Some(node)) if !is_kept => mounts(state, task, spec, node, name),
        _ => false,
    };
    let services = state
        .tasks_of_node(id)
        .filter(|task| is_user(task))
        .filter_map(|task| state.service(task.service_id?));

    VolumeRow {
        name: name.to_owned(),
        stack: stack.to_owned(),
        driver: driver.to_owned(),
        node: Reference::new(Kind::Node, id.as_str(), hostname),
        used_by: Page::used_by(
            services
                .filter(|service| view.shows_service(service))
                .map(|service| service.current.spec.name.as_str()),
        ),
        state: record.map(|(volume, _)| match volume.move_id {
            _ if volume.copies[&id].is_newer() => "newer copy",
            _ if is_kept || volume.copies[&id].replacement.is_some() => "kept copy",
            _ if node.is_none_or(|node| node.api.status.state == NodeState::Down) => "unreachable",
            Some(_) => "moving",
            None => volume.copies[&id].problem().unwrap_or("current"),
        }),
    }
}

fn mounts(state: &State, task: &Task, spec: &SharedSpec, node: &Node, volume: &str) -> bool {
    let value_of = |field: &str| match field {
        ".Service.ID" => Some(task.service_id?.to_string()),
        ".Service.Name" => Some(spec.service_name.clone()),
        ".Task.ID" => Some(task.id.to_string()),
        ".Task.Name" => Some(task.full_name(spec)),
        ".Task.Slot" if task.slot > 0 => Some(task.slot.to_string()),
        ".Task.Slot" | ".Node.ID" => Some(node.id().to_string()),
        ".Node.Hostname" => Some(node_name(node).to_owned()),
        _ => None,
    };

    task_mounts(state, spec, task.slot, Some(node.id())).any(|mount| {
        mount.kind == MountType::Volume
            && expand_source(&mount.source, value_of).is_some_and(|name| name == volume)
    })
}
