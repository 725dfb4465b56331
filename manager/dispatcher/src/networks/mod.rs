//! Builds the network tables and updates that nodes receive.

pub(crate) mod change_journal;
mod fallback;
mod host_table;
mod members;
pub(crate) mod proxy_table;
mod task_aliases;

use crate::restrictions::{guest_stack, resolvable_names, restricted_stack};
use proxy_table::PROXY_NETWORK;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};
use swarm_protocol::{
    DataPathNode, NetworkDelta, NetworkEndpoint, NetworkService, NodeNetwork, TaskAttachment,
    TaskFate, TaskLifecycle,
};
use swarm_state::{Event, Key, Network, Node, Object, Service, State, Task};
use swarm_store::Committed;
use swarm_types::{
    EndpointMode, NetworkAttachmentConfig, NetworkId, NodeId, NodeState, OPTION_ENCRYPTED,
    OPTION_MTU, PortConfig, PortHandover, PublishMode, ROUTE_LABEL, ServiceId, SharedSpec,
    SwarmSpec, TaskId, TaskState, deploy::COMPOSE_LABEL,
};
use task_aliases::{changes_aliases, task_aliases};

/// The keys of the network table rows that one committed entry changed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ChangedRows {
    pub(crate) networks: BTreeSet<NetworkId>,
    pub(crate) endpoints: BTreeSet<(NetworkId, TaskId)>,
    pub(crate) services: BTreeSet<(NetworkId, ServiceId)>,
    pub(crate) nodes: BTreeSet<NodeId>,
}

impl ChangedRows {
    /// Ignores task status changes that are invisible to other nodes.
    pub(crate) fn of(committed: &Committed) -> Self {
        let mut rows = Self::default();
        for event in &committed.events {
            rows.add_event(event, &committed.state);
        }

        for task in switched_tasks(&committed.state, &committed.events) {
            let networks = task.attachments.iter().map(|attachment| attachment.network);
            rows.endpoints.extend(networks.map(|network| (network, task.id)));
        }
        rows
    }

    fn add_event(&mut self, event: &Event, state: &State) {
        match (&event.key, &event.old, &event.new) {
            (Key::Task(id), old, new) => {
                let old = old.as_ref().and_then(Object::as_task);
                let new = new.as_ref().and_then(Object::as_task);
                let is_visible = match (old, new) {
                    (Some(old), Some(new)) => changes_endpoint(state, old, new),
                    _ => true,
                };
                if is_visible {
                    let service = old.or(new).and_then(|t| t.service_id);
                    for network in
                        old.into_iter().chain(new).flat_map(|t| &t.attachments).map(|a| a.network)
                    {
                        self.endpoints.insert((network, *id));
                        // A service without VIPs is on a network as long as its tasks are.
                        self.services.extend(service.map(|service| (network, service)));
                    }
                }
            }
            (Key::StackPolicy(_), old, new)
                if restricted_stack(old.as_ref()) != restricted_stack(new.as_ref()) =>
            {
                let stack = restricted_stack(old.as_ref()).or(restricted_stack(new.as_ref()));
                for object in stack.into_iter().flat_map(|stack| state.stack_objects(stack)) {
                    if let Some(service) = object.as_service() {
                        self.add_names(service, state);
                    }
                }
            }
            (Key::Service(id), old, new) => {
                if let Some(service) = state.service(*id)
                    && (changes_stack(event) || changes_compose_label(event))
                {
                    self.add_names(service, state);
                }

                let spec_and_endpoint = |o: &Option<Object>| {
                    o.as_ref()?.as_service().map(|s| (s.current.clone(), s.endpoint.clone()))
                };
                if spec_and_endpoint(old) != spec_and_endpoint(new) {
                    for service in old.iter().chain(new).filter_map(Object::as_service) {
                        self.services
                            .extend(networks_of_service(service).map(|network| (network, *id)));
                    }

                    // Every node has the ingress network, so a service that was never on it must
                    // not change it.
                    if let (None, Some(ingress)) = (new, state.ingress())
                        && state.tasks_of_service(*id).any(|task| is_endpoint_on(task, ingress.id))
                    {
                        self.services.insert((ingress.id, *id));
                    }
                }
            }
            (Key::Network(id), old, new) => {
                let same = match (old, new) {
                    (Some(Object::Network(old)), Some(Object::Network(new))) => {
                        old.has_same_config(new) && old.is_removed() == new.is_removed()
                    }
                    _ => false,
                };
                if !same {
                    self.networks.insert(*id);
                }
            }
            (_, Some(Object::Cluster(old)), Some(Object::Cluster(new))) => {
                self.add_settings(&old.api.spec, &new.api.spec, state)
            }
            (Key::Node(id), old, new) => {
                let data_path_of = |o: &Option<Object>| {
                    o.as_ref()?.as_node().and_then(|node| data_path(state, node))
                };
                if data_path_of(old) != data_path_of(new) {
                    self.nodes.insert(*id);
                }
            }
            _ => {}
        }
    }

    /// Adds the rows that depend on the changed settings of the cluster.
    fn add_settings(&mut self, old: &SwarmSpec, new: &SwarmSpec, state: &State) {
        if old.proxy != new.proxy || old.encrypt_data_path != new.encrypt_data_path {
            self.nodes.extend(state.nodes().map(|node| node.id()));
        }

        if let Some(ingress) = state.ingress()
            && old.labels != new.labels
        {
            let has_changed = |name: &str| {
                PortHandover::of(&old.labels, name) != PortHandover::of(&new.labels, name)
            };
            let changed =
                state.services().filter(|service| has_changed(&service.current.spec.name));
            self.services.extend(changed.map(|service| (ingress.id, service.id)));
        }
    }

    /// Adds all rows that have names of the service.
    fn add_names(&mut self, service: &Service, state: &State) {
        self.services.extend(networks_of_service(service).map(|network| (network, service.id)));

        for task in state.tasks_of_service(service.id).filter(|task| is_endpoint(task)) {
            self.endpoints
                .extend(task.attachments.iter().map(|attachment| (attachment.network, task.id)));
            self.services
                .extend(task.attachments.iter().map(|attachment| (attachment.network, service.id)));
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.networks.len() + self.endpoints.len() + self.services.len() + self.nodes.len()
    }

    pub(crate) fn network_ids(&self) -> BTreeSet<NetworkId> {
        let endpoints = self.endpoints.iter().map(|(network, _)| *network);
        endpoints
            .chain(self.services.iter().map(|(network, _)| *network))
            .chain(self.networks.iter().copied())
            .collect()
    }
}

/// Returns the tasks whose rows depend on more of the entry than their own [`VisibleFields`].
fn switched_tasks<'a>(state: &'a State, events: &[Event]) -> Vec<&'a Task> {
    let mut tasks = fallback::switched_fallbacks(state, events);
    tasks.extend(members::switched_members(state, events));
    tasks
}

fn changes_stack(event: &Event) -> bool {
    match (&event.old, &event.new) {
        (Some(old), Some(new)) => old.stack() != new.stack(),
        _ => false,
    }
}

fn changes_compose_label(event: &Event) -> bool {
    let has_label = |service: &Service| service.current.spec.labels.contains_key(COMPOSE_LABEL);
    match (&event.old, &event.new) {
        (Some(Object::Service(old)), Some(Object::Service(new))) => {
            has_label(old) != has_label(new)
        }
        _ => false,
    }
}

/// The overlay networks a node needs: those of its tasks that have not ended, the ingress network,
/// and [`PROXY_NETWORK`].
pub(crate) fn needed_networks(state: &State, node: NodeId) -> BTreeSet<NetworkId> {
    let tasks = state.tasks_of_node(node).filter(|t| !t.status.state.is_terminal());
    let of_tasks =
        tasks.flat_map(|t| &t.attachments).filter(|a| !a.addresses.is_empty()).map(|a| a.network);
    of_tasks
        .chain(state.ingress().map(|n| n.id))
        .chain([*PROXY_NETWORK])
        .filter(|id| has_network(state, *id))
        .collect()
}

fn has_network(state: &State, id: NetworkId) -> bool {
    state.network(id).is_some() || (id == *PROXY_NETWORK && state.proxy().is_some())
}

/// Returns the port and the address of the node's own data path.
pub(crate) fn own_data_path(state: &State, node: NodeId) -> NetworkDelta {
    let nodes = state.node(node).and_then(|n| data_path(state, n)).into_iter().collect();
    NetworkDelta {
        nodes,
        data_path_port: state.cluster().map_or(0, |c| c.api.data_path_port),
        ..NetworkDelta::default()
    }
}

/// Returns the data path addresses of all nodes.
pub(crate) fn all_data_paths(state: &State) -> NetworkDelta {
    NetworkDelta {
        nodes: state.nodes().filter_map(|n| data_path(state, n)).collect(),
        ..NetworkDelta::default()
    }
}

/// Returns the current data path addresses of `nodes`, or their removal.
pub(crate) fn data_paths(state: &State, nodes: &BTreeSet<NodeId>) -> NetworkDelta {
    let mut delta = NetworkDelta::default();
    for id in nodes {
        match state.node(*id).and_then(|n| data_path(state, n)) {
            Some(node) => delta.nodes.push(node),
            None => delta.nodes_removed.push(*id),
        }
    }
    delta
}

/// Returns the current values of the changed rows, by network.
pub(crate) fn deltas(state: &State, rows: &ChangedRows) -> BTreeMap<NetworkId, NetworkDelta> {
    let mut changed = BTreeMap::<NetworkId, NetworkDelta>::new();
    // The removal of a network implies the removal of its rows.
    let exists = |id: &&NetworkId| state.network(**id).is_some();

    for id in rows.networks.iter().filter(exists) {
        changed
            .entry(*id)
            .or_default()
            .networks
            .extend(state.network(*id).map(|n| node_network(n)));
    }

    for (network, task) in rows.endpoints.iter().filter(|(network, _)| exists(&network)) {
        let delta = changed.entry(*network).or_default();
        match state.task(*task).and_then(|t| endpoint(state, *network, t)) {
            Some(endpoint) => delta.endpoints.push(endpoint),
            None => delta.endpoints_removed.push((*network, *task)),
        }
    }

    for (network, id) in rows.services.iter().filter(|(network, _)| exists(&network)) {
        let delta = changed.entry(*network).or_default();
        match state.service(*id).and_then(|s| service_on(state, *network, s)) {
            Some(service) => delta.services.push(service),
            None => delta.services_removed.push((*network, *id)),
        }
    }

    changed
}

pub(crate) fn attachments(state: &State, task: &Task) -> Vec<TaskAttachment> {
    let spec = state.spec(task.spec);
    let attached = task.attachments.iter().map(|a| {
        let config = spec.and_then(|s| config_of(s, a.network));
        TaskAttachment {
            network: a.network,
            addresses: a.addresses.clone(),
            aliases: resolvable_names(
                guest_stack(state, state.task_owner_labels(task), a.network),
                config.iter().flat_map(|c| &c.aliases),
            ),
            driver_opts: config.map(|c| c.driver_opts.clone()).unwrap_or_default(),
            node_local: state
                .network(a.network)
                .filter(|n| n.spec.is_node_local())
                .map(|n| Box::new(n.to_api())),
        }
    });
    attached.collect()
}

/// Returns a network with all its endpoints and services.
pub(crate) fn network_snapshot(state: &State, id: NetworkId) -> NetworkDelta {
    let mut delta = NetworkDelta::default();
    let Some(network) = state.network(id) else { return delta };
    delta.networks.push(node_network(network));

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
        delta.endpoints.extend(endpoint(state, id, task));
    }

    let on_network = services.iter().filter_map(|s| service_on(state, id, state.service(*s)?));
    delta.services.extend(on_network);
    delta
}

pub(crate) fn node_network(network: &Network) -> NodeNetwork {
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
        api: if network.is_removed() { None } else { Some(Box::new(network.to_api())) },
    }
}

fn changes_endpoint(state: &State, old: &Task, new: &Task) -> bool {
    let mut networks = new.attachments.iter().filter_map(|own| state.network(own.network));
    visible_fields(old) != visible_fields(new)
        || changes_aliases(state, old, new)
        || networks.any(|own| own.contests_address_of(old) != own.contests_address_of(new))
}

/// The parts of a task that other nodes see.
type VisibleFields<'a> = (
    Option<TaskLifecycle>,
    bool,
    Option<NodeId>,
    &'a [swarm_state::Attachment],
    &'a [PortConfig],
    bool,
);

fn visible_fields(task: &Task) -> VisibleFields<'_> {
    let of_endpoint = if is_endpoint(task) { Some(own_lifecycle(task)) } else { None };
    (
        of_endpoint,
        task.is_in_service(),
        task.node_id,
        &task.attachments,
        task.open_ports(),
        task.is_fallback(),
    )
}

fn lifecycle(state: &State, task: &Task) -> TaskLifecycle {
    match members::judge_standing(state, task) {
        None => own_lifecycle(task),
        // A node without a manager must not take a restarted member for the primary.
        member => TaskLifecycle { member, is_between_runs: false, ..own_lifecycle(task) },
    }
}

fn own_lifecycle(task: &Task) -> TaskLifecycle {
    // An absence does not change the stored desired state.
    let fate = if task.desired_state.is_desired() {
        TaskFate::Stays
    } else if task.deferred_stop().is_some() {
        TaskFate::AwaitsSuccessor
    } else {
        TaskFate::Stops
    };

    let restarts = task.status.restarts.as_ref().map_or(0, |restarts| restarts.count);
    let is_down = task.status.has_exited() || task.status.is_restarting();
    let is_between_runs = is_down && task.effective_desired_state().is_desired();
    TaskLifecycle { fate, restarts, is_between_runs, awaits_port: task.awaits_port(), member: None }
}

fn is_endpoint(task: &Task) -> bool {
    task.node_id.is_some()
        && task.status.state >= TaskState::Assigned
        && !task.status.state.is_terminal()
}

fn is_endpoint_on(task: &Task, network: NetworkId) -> bool {
    is_endpoint(task) && task.attachments.iter().any(|attachment| attachment.network == network)
}

fn endpoint(state: &State, network: NetworkId, task: &Task) -> Option<NetworkEndpoint> {
    let attachment = task.attachments.iter().find(|a| a.network == network)?;
    if !is_endpoint(task) {
        return None;
    }

    let node = task.node_id?;
    let spec = state.spec(task.spec)?;
    let is_ingress = state.network(network).is_some_and(|n| n.spec.ingress);

    // A running task reports its ports, including the dynamically assigned ones.
    let configured = spec.endpoint.as_ref().map_or(&[][..], |e| &e.ports);
    let ports = if task.open_ports().is_empty() { configured } else { task.open_ports() };
    let ports = ports.iter().filter(|p| is_ingress && p.publish_mode == PublishMode::Host);

    let has_contested_address =
        state.network(network).is_some_and(|network| network.contests_address_of(task));

    let guest = guest_stack(state, state.task_owner_labels(task), network);
    Some(NetworkEndpoint {
        network,
        task: task.id,
        addresses: attachment.addresses.iter().map(|net| net.addr()).collect(),
        node,
        service: task.service_id,
        service_name: spec.service_name.clone(),
        name: task.full_name(spec),
        aliases: resolvable_names(guest, config_of(spec, network).iter().flat_map(|c| &c.aliases)),
        // Unrelated services share the ingress network, so it has no task aliases.
        task_aliases: if !is_ingress && task.service_id.is_some() {
            task_aliases(state, task, spec, guest)
        } else {
            Vec::new()
        },
        in_service: members::is_backend(state, task),
        host_ports: ports.cloned().collect(),
        is_proxy_only: is_ingress
            && spec.service_labels.contains_key(ROUTE_LABEL)
            && configured.iter().all(|p| p.publish_mode == PublishMode::Host),
        lifecycle: lifecycle(state, task),
        has_contested_address,
    })
}

fn config_of(spec: &SharedSpec, network: NetworkId) -> Option<&NetworkAttachmentConfig> {
    spec.template.networks.iter().find(|n| n.target == network.as_str())
}

/// Returns `None` if the service has no VIP, no attachment config and no task on the network.
fn service_on(state: &State, network: NetworkId, service: &Service) -> Option<NetworkService> {
    let vips: Vec<IpAddr> = service
        .virtual_addresses()
        .filter(|(id, _)| *id == network)
        .map(|(_, address)| address)
        .collect();

    let spec = &service.current.spec;
    let config = spec.task_template.networks.iter().find(|n| n.target == network.as_str());
    let is_ingress = state.network(network).is_some_and(|n| n.spec.ingress);
    let has_task = || state.tasks_of_service(service.id).any(|task| is_endpoint_on(task, network));
    if vips.is_empty() && config.is_none() && !has_task() {
        return None;
    }

    let ports =
        service.endpoint.ports.iter().filter(|p| {
            is_ingress && p.publish_mode == PublishMode::Ingress && p.published_port != 0
        });
    let guest = guest_stack(state, Some(&spec.labels), network);
    let port_handover = match state.cluster() {
        Some(cluster) if is_ingress => PortHandover::of(&cluster.api.spec.labels, &spec.name),
        _ => None,
    };

    Some(NetworkService {
        network,
        service: service.id,
        name: spec.name.clone(),
        aliases: resolvable_names(guest, config.iter().flat_map(|c| &c.aliases)),
        mode: spec.endpoint_spec.as_ref().and_then(|e| e.mode).unwrap_or(EndpointMode::Vip),
        vips,
        ports: ports.cloned().collect(),
        is_guest: guest.is_some(),
        port_handover,
    })
}

/// Every network that a service is or may be on.
fn networks_of_service(service: &Service) -> impl Iterator<Item = NetworkId> {
    let named = service
        .current
        .spec
        .task_template
        .networks
        .iter()
        .filter_map(|n| NetworkId::parse(&n.target).ok());
    named.chain(service.virtual_addresses().map(|(network, _)| network))
}

/// Returns `None` until the node has a data path index and an address.
fn data_path(state: &State, node: &Node) -> Option<DataPathNode> {
    let vtep = node.data_path_addr.or_else(|| node.api.status.addr.parse().ok())?;
    if node.data_path_index == 0 {
        return None;
    }

    let runs_proxy = state.proxy().is_some_and(|proxy| swarm_routes::runs_on(proxy, node));
    let is_foreign =
        |source: IpAddr| !source.is_loopback() && !node.host_addresses.contains(&source);
    let is_behind_nat =
        node.host_addresses.contains(&vtep) && node.api.status.addr.parse().is_ok_and(is_foreign);

    Some(DataPathNode {
        node: node.id(),
        index: node.data_path_index,
        vtep,
        tunnel: node.tunnel,
        runs_proxy,
        encrypts_all: state.encrypts_data_path(),
        is_behind_nat,
        is_down: node.api.status.state == NodeState::Down,
    })
}
