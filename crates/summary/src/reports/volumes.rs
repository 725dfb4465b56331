//! Lists the named volumes of all engines.

use crate::{NaturalOrder, Page, Parameters, Reference, SummaryError, page::node_name};
use serde::Serialize;
use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};
use swarm_access::View;
use swarm_protocol::usage::{NamedVolume, UsageRequest, VolumeList};
use swarm_state::{Node, Task};
use swarm_types::{MountType, NodeId, SharedSpec, volumes::expand_source};

#[derive(Debug, Clone, Default)]
pub struct ClusterVolumes {
    pub(super) lists: BTreeMap<NodeId, Arc<VolumeList>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct VolumePage {
    #[serde(flatten)]
    page: Page<VolumeRow>,
    /// The nodes whose list is absent or incomplete.
    silent_nodes: usize,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct VolumeRow {
    name: String,
    stack: String,
    driver: String,
    node: Reference,
    used_by: Page<String>,
}

impl ClusterVolumes {
    /// Returns a request whose response omits the known lists.
    #[must_use]
    pub fn next_request(&self) -> UsageRequest {
        UsageRequest { volume_revisions: self.lists.iter().map(|(node, list)| (*node, list.revision)).collect(), selection: None }
    }

    /// Returns each name once.
    pub fn visible_names<'a>(&'a self, view: &'a View) -> impl Iterator<Item = &'a str> {
        let mut names = HashSet::new();
        self.lists.keys().flat_map(|node| self.visible_on(view, *node)).map(|volume| &*volume.name).filter(move |name| names.insert(*name))
    }

    /// Computes the summary `volumes`.
    pub fn summarize(&self, view: &View, parameters: &Parameters) -> Result<impl Serialize + use<>, SummaryError> {
        let is_by_node = parameters.sort_key(&["name", "node"])? == "node";
        let mut nodes = parameters.node(view)?.map_or_else(|| view.state.nodes().collect(), |node| vec![node]);
        nodes.sort_by_key(|node| NaturalOrder(node_name(node)));
        let volumes = nodes.iter().enumerate().flat_map(|(rank, node)| self.visible_on(view, node.id()).map(move |volume| (rank, volume)));
        let matching = volumes.filter(|(_, volume)| parameters.matches_stack(Some(&volume.stack)) && parameters.matches(&volume.name, ""));
        let page = parameters.sorted_page(matching, |&(rank, volume)| (is_by_node.then_some(rank), NaturalOrder(&volume.name), rank));
        let silent_nodes = nodes.iter().filter(|node| self.lists.get(&node.id()).is_none_or(|list| list.is_incomplete)).count();
        Ok(VolumePage { page: page.map(|(rank, volume)| describe_volume(view, nodes[rank], volume)), silent_nodes })
    }

    fn visible_on<'a>(&'a self, view: &'a View, node: NodeId) -> impl Iterator<Item = &'a NamedVolume> {
        let volumes = self.lists.get(&node).into_iter().flat_map(|list| &list.volumes);
        volumes.filter(|volume| view.principal.rights.covers(Some(&volume.stack)))
    }
}

/// A service uses a volume while one of its tasks on that node mounts it. The container of an ended task still holds the volume.
fn describe_volume(view: &View, node: &Node, volume: &NamedVolume) -> VolumeRow {
    let NamedVolume { name, driver, stack } = volume.clone();
    let state = &view.state;
    let tasks = state.tasks_of_node(node.id()).filter(|task| state.spec(task.spec).is_some_and(|spec| mounts(task, spec, node, &name)));
    let services = tasks.filter_map(|task| state.service(task.service_id?)).filter(|service| view.shows_service(service));
    let used_by = Page::used_by(services.map(|service| service.current.spec.name.as_str()));
    VolumeRow { name, stack, driver, node: Reference::node(node), used_by }
}

fn mounts(task: &Task, spec: &SharedSpec, node: &Node, volume: &str) -> bool {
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
    let mut mounts = spec.template.container_spec.iter().flat_map(|container| &container.mounts);
    mounts.any(|mount| mount.kind == MountType::Volume && expand_source(&mount.source, value_of).is_some_and(|name| name == volume))
}
