//! What nodes are told of cluster networks, out of the state and of what an entry changed.

use super::task_aliases::{short_id, task_aliases};
use crate::store::Committed;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};
use swarm_protocol::{DataPathNode, NetworkDelta, NetworkEndpoint, NetworkService, NodeNetwork, TaskAttachment};
use swarm_state::{Event, Key, Network, Node, Object, Service, State, Task};
use swarm_types::{
    EndpointMode, NetworkAttachmentConfig, NetworkId, NodeId, OPTION_ENCRYPTED, OPTION_MTU, PortConfig, PublishMode, ServiceId, SharedSpec,
    TaskId, TaskState,
};

/// What one committed entry changed on networks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Touched {
    pub(super) networks: BTreeSet<NetworkId>,
    pub(super) endpoints: BTreeSet<(NetworkId, TaskId)>,
    pub(super) services: BTreeSet<(NetworkId, ServiceId)>,
    pub(super) nodes: BTreeSet<NodeId>,
}

impl Touched {
    /// What an entry changed, statuses that tell no other node anything left out.
    pub(super) fn of(committed: &Committed) -> Self {
        let mut touched = Self::default();
        for event in &committed.events {
            touched.take(event, &committed.state);
        }
        touched
    }

    fn take(&mut self, event: &Event, state: &State) {
        match (&event.key, &event.old, &event.new) {
            (Key::Task(id), old, new) => {
                let (old, new) = (as_task(old.as_ref()), as_task(new.as_ref()));
                if old.map(visible) != new.map(visible) {
                    let service = old.or(new).and_then(|t| t.service_id);
                    for network in old.into_iter().chain(new).flat_map(|t| &t.attachments).map(|a| a.network) {
                        self.endpoints.insert((network, *id));
                        // A service without virtual addresses is on a network as long as its tasks are.
                        self.services.extend(service.map(|service| (network, service)));
                    }
                }
            }
            (Key::Service(id), old, new) => {
                let of = |o: &Option<Object>| match o {
                    Some(Object::Service(s)) => Some((s.current.clone(), s.endpoint.clone())),
                    _ => None,
                };
                if of(old) != of(new) {
                    for object in old.iter().chain(new) {
                        if let Object::Service(service) = object {
                            self.services.extend(networks_of_service(service).map(|network| (network, *id)));
                        }
                    }
                    if let (None, Some(ingress)) = (new, state.ingress()) {
                        self.services.insert((ingress.id, *id));
                    }
                }
            }
            (Key::Network(id), old, new) => {
                let same = matches!((old, new), (Some(Object::Network(a)), Some(Object::Network(b))) if a.is_same_to_nodes(b));
                if !same {
                    self.networks.insert(*id);
                }
            }
            (Key::Node(id), old, new) => {
                let place = |o: &Option<Object>| match o {
                    Some(Object::Node(node)) => data_path(node),
                    _ => None,
                };
                if place(old) != place(new) {
                    self.nodes.insert(*id);
                }
            }
            (Key::Cluster | Key::Spec(_) | Key::Secret(_) | Key::Config(_), ..) => {}
        }
    }

    /// How many things.
    pub(super) fn count(&self) -> usize {
        self.networks.len() + self.endpoints.len() + self.services.len() + self.nodes.len()
    }

    /// The networks on which something changed.
    pub(super) fn on(&self) -> BTreeSet<NetworkId> {
        let endpoints = self.endpoints.iter().map(|(network, _)| *network);
        endpoints.chain(self.services.iter().map(|(network, _)| *network)).chain(self.networks.iter().copied()).collect()
    }
}

/// The networks a node needs: those of its tasks that have not ended, and the ingress network.
pub(super) fn needed(state: &State, node: NodeId) -> BTreeSet<NetworkId> {
    let tasks = state.tasks_of_node(node).filter(|t| !t.status.state.is_terminal());
    let of_tasks = tasks.flat_map(|t| &t.attachments).map(|a| a.network);
    of_tasks.chain(state.ingress().map(|n| n.id)).filter(|id| state.network(*id).is_some()).collect()
}

/// Where packets are taken: by every node, or by `node` alone if it needs no network. It then sends to nobody, and in a large
/// cluster everybody's place is much to tell.
pub(super) fn everybody(state: &State, node: NodeId, needs_networks: bool) -> NetworkDelta {
    let nodes = match needs_networks {
        true => state.nodes().filter_map(|n| data_path(n)).collect(),
        false => state.node(node).and_then(|n| data_path(n)).into_iter().collect(),
    };
    NetworkDelta { nodes, data_path_port: state.cluster().map_or(0, |c| c.api.data_path_port), ..NetworkDelta::default() }
}

/// The places of these nodes in the data path.
pub(super) fn places(state: &State, nodes: &BTreeSet<NodeId>) -> NetworkDelta {
    let mut orders = NetworkDelta::default();
    for id in nodes {
        match state.node(*id).and_then(|n| data_path(n)) {
            Some(node) => orders.nodes.push(node),
            None => orders.nodes_removed.push(*id),
        }
    }
    orders
}

/// What was touched, by network, as it is now.
pub(super) fn changed(state: &State, touched: &Touched) -> BTreeMap<NetworkId, NetworkDelta> {
    let mut changed = BTreeMap::<NetworkId, NetworkDelta>::new();
    // Whoever was told of a network that is gone is told that it is gone, and nothing of what was on it.
    let is_there = |id: &&NetworkId| state.network(**id).is_some();
    for id in touched.networks.iter().filter(is_there) {
        changed.entry(*id).or_default().networks.extend(state.network(*id).map(|n| node_network(n)));
    }
    for (network, task) in touched.endpoints.iter().filter(|(network, _)| is_there(&network)) {
        let orders = changed.entry(*network).or_default();
        match state.task(*task).and_then(|t| endpoint(state, *network, t)) {
            Some(endpoint) => orders.endpoints.push(endpoint),
            None => orders.endpoints_removed.push((*network, *task)),
        }
    }
    for (network, id) in touched.services.iter().filter(|(network, _)| is_there(&network)) {
        let orders = changed.entry(*network).or_default();
        match state.service(*id).and_then(|s| service_on(state, *network, s)) {
            Some(service) => orders.services.push(service),
            None => orders.services_removed.push((*network, *id)),
        }
    }
    changed
}

/// A task's places on cluster networks.
pub(super) fn attachments(state: &State, task: &Task) -> Vec<TaskAttachment> {
    let spec = state.spec(task.spec);
    let attached = task.attachments.iter().map(|a| {
        let config = spec.and_then(|s| config_of(s, a.network));
        TaskAttachment {
            network: a.network,
            addresses: a.addresses.clone(),
            aliases: config.map(|c| c.aliases.clone()).unwrap_or_default(),
            driver_opts: config.map(|c| c.driver_opts.clone()).unwrap_or_default(),
        }
    });
    attached.collect()
}

/// A network with everything on it.
pub(super) fn whole(state: &State, id: NetworkId) -> NetworkDelta {
    let mut orders = NetworkDelta::default();
    let Some(network) = state.network(id) else { return orders };
    orders.networks.push(node_network(network));
    let mut tasks = BTreeSet::new();
    let mut services = BTreeSet::new();
    for (_, holder) in state.addresses_of(id) {
        match holder {
            Key::Task(task) => drop(tasks.insert(task)),
            Key::Service(service) => drop(services.insert(service)),
            _ => {}
        }
    }
    for task in tasks.iter().filter_map(|t| state.task(*t)) {
        services.extend(task.service_id);
        orders.endpoints.extend(endpoint(state, id, task));
    }
    let on_it = services.iter().filter_map(|s| service_on(state, id, state.service(*s)?));
    orders.services.extend(on_it);
    orders
}

pub(super) fn node_network(network: &Network) -> NodeNetwork {
    let spec = &network.spec;
    let options = &spec.driver_configuration.options;
    NodeNetwork {
        id: network.id,
        name: spec.name.clone(),
        subnets: network.subnets.clone(),
        vni: network.vni,
        mtu: options.get(OPTION_MTU).and_then(|mtu| mtu.parse().ok()),
        internal: spec.internal,
        ingress: spec.ingress,
        attachable: spec.attachable,
        encrypted: options.contains_key(OPTION_ENCRYPTED),
        options: options.clone(),
    }
}

/// What other nodes see of a task; equal values tell them nothing new.
fn visible(task: &std::sync::Arc<Task>) -> (bool, Option<&str>, Option<NodeId>, &[swarm_state::Attachment], &[PortConfig]) {
    // Its container's id is known a little before it is in service, and tells nothing new until then.
    let named = in_service(task).then(|| short_id(task).unwrap_or_default());
    (is_endpoint(task), named, task.node_id, &task.attachments, task.open_ports())
}

fn is_endpoint(task: &Task) -> bool {
    task.node_id.is_some() && task.status.state >= TaskState::Assigned && !task.status.state.is_terminal()
}

fn in_service(task: &Task) -> bool {
    task.status.state == TaskState::Running && task.desired_state <= TaskState::Complete
}

fn endpoint(state: &State, network: NetworkId, task: &Task) -> Option<NetworkEndpoint> {
    let attachment = task.attachments.iter().find(|a| a.network == network)?;
    let node = task.node_id.filter(|_| is_endpoint(task))?;
    let spec = state.spec(task.spec)?;
    let is_ingress = state.network(network).is_some_and(|n| n.spec.ingress);
    // Once it runs, its node has told the numbers that nobody chose.
    let asked = spec.endpoint.as_ref().map_or(&[][..], |e| &e.ports);
    let ports = if task.open_ports().is_empty() { asked } else { task.open_ports() };
    let ports = ports.iter().filter(|p| is_ingress && p.publish_mode == PublishMode::Host);
    Some(NetworkEndpoint {
        network,
        task: task.id,
        addresses: attachment.addresses.iter().map(|net| net.addr()).collect(),
        node,
        service: task.service_id,
        service_name: spec.service_name.clone(),
        name: task.full_name(spec),
        aliases: config_of(spec, network).map(|c| c.aliases.clone()).unwrap_or_default(),
        // Not on the ingress network, which services share that know nothing of each other.
        task_aliases: if !is_ingress && task.service_id.is_some() && in_service(task) {
            task_aliases(state, task, spec)
        } else {
            Vec::new()
        },
        in_service: in_service(task),
        host_ports: ports.cloned().collect(),
    })
}

fn config_of(spec: &SharedSpec, network: NetworkId) -> Option<&NetworkAttachmentConfig> {
    spec.template.networks.iter().find(|n| n.target == network.as_str())
}

/// The service as it is on a network; `None` if it is not there, neither by an address of its own nor by a task.
fn service_on(state: &State, network: NetworkId, service: &Service) -> Option<NetworkService> {
    let vips: Vec<IpAddr> = service.virtual_addresses().filter(|(id, _)| *id == network).map(|(_, address)| address).collect();
    let spec = &service.current.spec;
    let config = spec.task_template.networks.iter().find(|n| n.target == network.as_str());
    let is_ingress = state.network(network).is_some_and(|n| n.spec.ingress);
    let has_task = || state.tasks_of_service(service.id).any(|t| is_endpoint(t) && t.attachments.iter().any(|a| a.network == network));
    if vips.is_empty() && config.is_none() && !has_task() {
        return None;
    }
    let ports = service.endpoint.ports.iter().filter(|p| is_ingress && p.publish_mode == PublishMode::Ingress && p.published_port != 0);
    Some(NetworkService {
        network,
        service: service.id,
        name: spec.name.clone(),
        aliases: config.map(|c| c.aliases.clone()).unwrap_or_default(),
        mode: spec.endpoint_spec.as_ref().and_then(|e| e.mode).unwrap_or(EndpointMode::Vip),
        vips,
        ports: ports.cloned().collect(),
    })
}

/// Every network that a service is or may be on.
fn networks_of_service(service: &Service) -> impl Iterator<Item = NetworkId> {
    let named = service.current.spec.task_template.networks.iter().filter_map(|n| NetworkId::parse(&n.target).ok());
    named.chain(service.virtual_addresses().map(|(network, _)| network))
}

/// Where a node takes packets; `None` as long as it has no number or no address.
fn data_path(node: &Node) -> Option<DataPathNode> {
    let vtep = node.data_path_addr.or_else(|| node.api.status.addr.parse().ok())?;
    (node.data_path_index != 0).then_some(DataPathNode { node: node.id(), index: node.data_path_index, vtep, tunnel: node.tunnel })
}

fn as_task(object: Option<&Object>) -> Option<&std::sync::Arc<Task>> {
    match object? {
        Object::Task(task) => Some(task),
        _ => None,
    }
}
