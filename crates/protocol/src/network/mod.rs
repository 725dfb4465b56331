//! The cluster networks as a node receives them: endpoints, services, published ports and the data
//! path addresses of nodes.
//!
//! A node receives the table of the ingress network, and of each network that one of its tasks or
//! containers is attached to. The first [`Assignment`](crate::Assignment) with a network contains
//! its whole table. Later ones contain only changes.

pub mod attach;
pub(crate) mod shared_delta;

use crate::{
    MemberStanding, SharedNetworkDelta, TaskLifecycle,
    proxy::{MapDelta, ProxyConfig, ProxyDelta, patch_map},
    restriction::{ClusterHost, HostTable},
};
use imbl::OrdMap;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};
use swarm_types::{
    EndpointMode, NetworkId, NodeId, PortConfig, PortHandover, ServiceId, Subnet, TaskId,
    TunnelEndpoint,
};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeNetwork {
    pub id: NetworkId,
    pub name: String,
    pub subnets: Vec<Subnet>,
    /// The VXLAN network identifier.
    pub vni: u32,
    /// The configured MTU of the underlay. `None` uses the MTU of the host's interface.
    #[serde(default)]
    pub mtu: Option<u32>,
    #[serde(default)]
    pub internal: bool,
    #[serde(default)]
    pub ingress: bool,
    #[serde(default)]
    pub attachable: bool,
    #[serde(default)]
    pub encrypted: bool,
    /// The driver options as the operator wrote them, including those that are parsed above.
    #[serde(default)]
    pub options: BTreeMap<String, String>,
    /// The network as the API shows it. `None` after its removal: a node carries the network until
    /// its tasks there have stopped.
    #[serde(default)]
    pub api: Option<Box<swarm_types::Network>>,
}

impl NodeNetwork {
    /// Returns the description of a network that each engine implements with a driver of its own.
    #[must_use]
    pub fn node_local(&self) -> Option<&swarm_types::Network> {
        self.api.as_deref().filter(|network| network.driver != swarm_types::DRIVER_OVERLAY)
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TaskAttachment {
    /// The node receives the network's table no later than the task.
    pub network: NetworkId,
    /// One per address family, with the prefix length of the subnet.
    pub addresses: Vec<IpNet>,
    #[serde(default)]
    pub aliases: Vec<String>,
    #[serde(default)]
    pub driver_opts: BTreeMap<String, String>,
    /// Describes a node-local network. Such a network has no table, and the engine chooses the
    /// addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_local: Option<Box<swarm_types::Network>>,
}

/// A task on a network, as all nodes see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkEndpoint {
    pub network: NetworkId,
    pub task: TaskId,
    pub addresses: Vec<IpAddr>,
    pub node: NodeId,
    /// `None` for a standalone container.
    #[serde(default)]
    pub service: Option<ServiceId>,
    /// DNS uses it only if the service has no [`NetworkService`].
    #[serde(default)]
    pub service_name: String,
    /// The container name: `service.slot.task`.
    pub name: String,
    /// The aliases of the service on this network.
    #[serde(default)]
    pub aliases: Vec<String>,
    /// The short container id and the host names. A task has them once it may start, whatever its
    /// health. A service with the same name takes precedence.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub task_aliases: Vec<String>,
    /// Whether DNS and VIPs route to the task: it is running, healthy and desired to run. Its own
    /// address is reachable regardless.
    ///
    /// With `swarm.primary` this holds only for the primary, also while that is told to stop.
    pub in_service: bool,
    /// Host-mode ports, on the ingress network only. A dynamic port has no number until the task
    /// runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub host_ports: Vec<PortConfig>,
    /// The task is on the ingress network only for the reverse proxy, so other hosts get no route
    /// to it.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub is_proxy_only: bool,
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub lifecycle: TaskLifecycle,
    /// A container on a lost node may still use one of the addresses.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub has_contested_address: bool,
}

impl NetworkEndpoint {
    /// Whether `tasks.SERVICE`, the task's name and its host-mode ports lead to the task.
    #[must_use]
    pub fn is_listed(&self) -> bool {
        use MemberStanding::{Outranked, Replica};

        self.in_service || matches!(self.lifecycle.member, Some(Replica | Outranked))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkService {
    pub network: NetworkId,
    pub service: ServiceId,
    pub name: String,
    #[serde(default)]
    pub aliases: Vec<String>,
    pub mode: EndpointMode,
    /// Empty with [`EndpointMode::Dnsrr`].
    #[serde(default)]
    pub vips: Vec<IpAddr>,
    /// The ports that the routing mesh publishes, on the ingress network only.
    #[serde(default)]
    pub ports: Vec<PortConfig>,
    /// The service's stack is restricted and does not own the network. All other names take
    /// precedence over those of a guest.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub is_guest: bool,
    /// Set while Docker's swarm may publish the same `ports`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port_handover: Option<PortHandover>,
}

impl NetworkService {
    /// Returns the ports that are not on standby.
    #[must_use]
    pub fn active_ports(&self) -> &[PortConfig] {
        if self.port_handover == Some(PortHandover::Standby) { &[] } else { &self.ports }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataPathNode {
    pub node: NodeId,
    /// Unique among nodes, starting at 1. MAC and link addresses are derived from it.
    pub index: u32,
    /// The VXLAN tunnel endpoint.
    pub vtep: IpAddr,
    /// The WireGuard endpoint for encrypted networks. Peers accept only its key for this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tunnel: Option<TunnelEndpoint>,
    /// Whether the node should run the reverse proxy.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub runs_proxy: bool,
    /// Whether all networks use WireGuard. It is the same for all nodes.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub encrypts_all: bool,
    /// The host has `vtep`, but its session comes from the address of a router. Nodes at other
    /// sites cannot contact it first.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub is_behind_nat: bool,
    /// The managers have lost the agent. The host and its containers may still run.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub is_down: bool,
}

impl DataPathNode {
    #[must_use]
    pub fn new(node: NodeId, index: u32, vtep: IpAddr) -> Self {
        Self {
            node,
            index,
            vtep,
            tunnel: None,
            runs_proxy: false,
            encrypts_all: false,
            is_behind_nat: false,
            is_down: false,
        }
    }
}

/// Changes to the networks of a node. Lists without `_removed` contain new and modified objects.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkDelta {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<NodeNetwork>,
    /// Also removes the endpoints and services of these networks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub networks_removed: Vec<NetworkId>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<NetworkEndpoint>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub endpoints_removed: Vec<(NetworkId, TaskId)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<NetworkService>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub services_removed: Vec<(NetworkId, ServiceId)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<DataPathNode>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes_removed: Vec<NodeId>,
    /// The UDP port of VXLAN. Zero leaves it unchanged.
    #[serde(skip_serializing_if = "swarm_types::is_default")]
    pub data_path_port: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy: Option<Box<ProxyDelta>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hosts: MapDelta<NodeId, Arc<ClusterHost>>,
    /// Changes that many nodes receive. They apply in order, after all other fields.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shared: Vec<SharedNetworkDelta>,
}

impl NetworkDelta {
    /// Returns this delta and its shared deltas in the order in which they apply.
    pub fn parts(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.shared.iter().map(SharedNetworkDelta::delta))
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// One network with its endpoints and services. The maps are persistent, so a change does not copy
/// a large table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NetworkTable {
    pub network: NodeNetwork,
    pub endpoints: OrdMap<TaskId, Arc<NetworkEndpoint>>,
    pub services: OrdMap<ServiceId, Arc<NetworkService>>,
}

impl NetworkTable {
    #[must_use]
    pub fn new(network: NodeNetwork) -> Self {
        Self { network, endpoints: OrdMap::new(), services: OrdMap::new() }
    }
}

/// The result of all network deltas that a node has received.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkView {
    /// An unchanged table keeps its allocation.
    pub tables: BTreeMap<NetworkId, Arc<NetworkTable>>,
    /// Includes this node.
    pub nodes: Arc<BTreeMap<NodeId, DataPathNode>>,
    /// The UDP port of VXLAN. Zero stands for 4789.
    pub data_path_port: u32,
    /// A node without a proxy has only its own tasks here. The agent stores nothing but the tasks
    /// on disk.
    #[serde(skip)]
    pub proxy: ProxyConfig,
    pub hosts: HostTable,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangedNetworks {
    /// New networks, and networks whose table changed.
    pub changed: BTreeSet<NetworkId>,
    pub removed: BTreeSet<NetworkId>,
    /// Whether a [`DataPathNode`] or the data path port changed.
    pub nodes_changed: bool,
}

impl NetworkView {
    /// Whether the networks without `--opt encrypted` use WireGuard too.
    #[must_use]
    pub fn encrypts_all(&self) -> bool {
        self.nodes.values().next().is_some_and(|node| node.encrypts_all)
    }

    #[must_use]
    pub fn runs_proxy(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.runs_proxy)
    }

    /// Finds a network by id, name or unique id prefix, in this order. Ignores removed networks.
    #[must_use]
    pub fn find_table(&self, reference: &str) -> Option<&NetworkTable> {
        let live = || {
            self.tables.values().map(|table| &**table).filter(|table| table.network.api.is_some())
        };

        if let Some(table) = live().find(|table| table.network.id.as_str() == reference) {
            return Some(table);
        }
        if let Some(table) = live().find(|table| table.network.name == reference) {
            return Some(table);
        }

        let mut by_prefix = live().filter(|table| table.network.id.as_str().starts_with(reference));
        let first = by_prefix.next()?;
        let is_ambiguous = by_prefix.next().is_some();
        if is_ambiguous { None } else { Some(first) }
    }

    /// Returns the first network that `delta` refers to and that is defined neither there nor in
    /// the view.
    pub(crate) fn unknown_network(
        &self,
        delta: &NetworkDelta,
        complete: bool,
    ) -> Option<NetworkId> {
        let defined: BTreeSet<NetworkId> =
            delta.parts().flat_map(|part| &part.networks).map(|n| n.id).collect();

        let endpoints = delta.parts().flat_map(|part| &part.endpoints).map(|e| e.network);
        let services = delta.parts().flat_map(|part| &part.services).map(|s| s.network);
        let mut referenced = endpoints.chain(services);
        referenced.find(|id| !defined.contains(id) && (complete || !self.tables.contains_key(id)))
    }

    /// A complete delta replaces the view. The caller must check [`Self::unknown_network`] first.
    pub(crate) fn apply(&mut self, mut delta: NetworkDelta, complete: bool) -> ChangedNetworks {
        let before = self.clone();
        if complete {
            *self = Self::default();
        }

        let shared = std::mem::take(&mut delta.shared);
        self.apply_part(delta);
        for delta in shared {
            self.apply_part(delta.into_delta());
        }

        self.changes_since(&before)
    }

    fn apply_part(&mut self, delta: NetworkDelta) {
        if let Some(proxy) = delta.proxy {
            self.proxy.apply(*proxy);
        }
        patch_map(&mut self.hosts, delta.hosts);
        if delta.data_path_port != 0 {
            self.data_path_port = delta.data_path_port;
        }

        if !delta.nodes.is_empty() || !delta.nodes_removed.is_empty() {
            let nodes = Arc::make_mut(&mut self.nodes);
            for id in &delta.nodes_removed {
                nodes.remove(id);
            }
            nodes.extend(delta.nodes.into_iter().map(|n| (n.node, n)));
        }

        for id in &delta.networks_removed {
            self.tables.remove(id);
        }
        for network in delta.networks {
            match self.tables.get_mut(&network.id) {
                Some(table) => Arc::make_mut(table).network = network,
                None => drop(self.tables.insert(network.id, Arc::new(NetworkTable::new(network)))),
            }
        }

        self.apply_endpoints(delta.endpoints, &delta.endpoints_removed);
        self.apply_services(delta.services, &delta.services_removed);
    }

    fn table(&mut self, id: NetworkId) -> Option<&mut NetworkTable> {
        self.tables.get_mut(&id).map(Arc::make_mut)
    }

    fn apply_endpoints(&mut self, changed: Vec<NetworkEndpoint>, removed: &[(NetworkId, TaskId)]) {
        for (network, task) in removed {
            if let Some(table) = self.table(*network) {
                table.endpoints.remove(task);
            }
        }

        for endpoint in changed {
            if let Some(table) = self.table(endpoint.network) {
                table.endpoints.insert(endpoint.task, Arc::new(endpoint));
            }
        }
    }

    fn apply_services(&mut self, changed: Vec<NetworkService>, removed: &[(NetworkId, ServiceId)]) {
        for (network, service) in removed {
            if let Some(table) = self.table(*network) {
                table.services.remove(service);
            }
        }

        for service in changed {
            if let Some(table) = self.table(service.network) {
                table.services.insert(service.service, Arc::new(service));
            }
        }
    }

    fn changes_since(&self, before: &Self) -> ChangedNetworks {
        let same = |id: &NetworkId, table: &Arc<NetworkTable>| {
            before.tables.get(id).is_some_and(|old| Arc::ptr_eq(old, table) || old == table)
        };

        let changed = self.tables.iter().filter(|(id, table)| !same(id, table));
        let removed = before.tables.keys().filter(|id| !self.tables.contains_key(id));
        ChangedNetworks {
            changed: changed.map(|(id, _)| *id).collect(),
            removed: removed.copied().collect(),
            nodes_changed: self.nodes != before.nodes
                || self.data_path_port != before.data_path_port,
        }
    }
}
