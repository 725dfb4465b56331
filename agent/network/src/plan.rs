//! Translates the managers' [`NetworkView`] into the desired kernel state of this node. Does no
//! I/O.

mod mtu;
mod transit;

pub use transit::transit_peers;

use mtu::MtuLimits;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};
use swarm_dataplane::{
    DesiredState, Mesh, Network, Peer, PrivateKey, Protocol, PublishedPort, Subnet, TransitRole,
    TunnelConfig, TunnelPeer, Underlay,
};
use swarm_protocol::{DataPathNode, NetworkTable, NetworkView};
use swarm_types::{
    NodeId, OPTION_PRESERVE_CLIENT_IP, PortConfig, PortHandover, PortProtocol, ServiceId,
    is_public_address,
};

/// The default UDP port of VXLAN.
const DATA_PATH_PORT: u16 = 4789;

// The reserved VNIs must not collide with the VNI of a network.
const _: () = assert!(
    swarm_dataplane::MESH_VNI > swarm_dataplane::TRANSIT_VNI
        && swarm_dataplane::TRANSIT_VNI > swarm_types::VXLAN_ID_MAX
);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum PlanError {
    #[error("the managers have not assigned this node a data path index yet")]
    NotInDataPath,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) desired: DesiredState,
    /// The networks that this node cannot provide, by id, with the reason for operators and tasks.
    pub(super) refused: BTreeMap<String, String>,
    /// Set if an encrypted network needs the tunnel and the key is unavailable.
    pub(super) key_error: Option<String>,
    /// Set if the data path cannot reach some nodes.
    pub(super) unreachable_warning: Option<String>,
}

/// This node's WireGuard key and UDP port.
#[derive(Debug, Clone)]
pub(super) struct LocalTunnel {
    pub(super) key: PrivateKey,
    pub(super) port: u16,
}

/// Returns the node's data path index and VTEP address.
pub(super) fn data_path_identity(
    node: NodeId,
    view: &NetworkView,
) -> Result<(u16, IpAddr), PlanError> {
    let own = view.nodes.get(&node).ok_or(PlanError::NotInDataPath)?;
    index(own).map(|index| (index, own.vtep)).ok_or(PlanError::NotInDataPath)
}

pub fn vxlan_port(view: &NetworkView) -> u16 {
    u16::try_from(view.data_path_port).ok().filter(|port| *port != 0).unwrap_or(DATA_PATH_PORT)
}

pub(super) fn needs_tunnel(view: &NetworkView) -> bool {
    view.encrypts_all()
        || view.tables.values().any(|table| table.network.encrypted)
        || view.proxy.tasks.values().any(|task| task.is_encrypted)
}

/// Plans the kernel state of `node`. `path_mtu` is set if the path to some node is narrower than
/// the interface.
pub(super) fn plan(
    node: NodeId,
    view: &NetworkView,
    underlay: Underlay,
    path_mtu: Option<u16>,
    tunnel: Result<LocalTunnel, String>,
) -> Result<Plan, PlanError> {
    let (own, vtep) = data_path_identity(node, view)?;
    let limits = MtuLimits {
        vtep,
        interface_mtu: underlay.mtu,
        path_mtu,
        encrypts_all: view.encrypts_all(),
    };

    let peers = view.nodes.values().filter(|peer| peer.node != node);
    // Another agent on this host is unreachable, because its packets would arrive at this agent.
    let is_reachable =
        |peer: &&DataPathNode| peer.vtep.is_ipv4() == vtep.is_ipv4() && peer.vtep != vtep;
    let (reachable, unreachable): (Vec<&DataPathNode>, Vec<&DataPathNode>) =
        peers.partition(is_reachable);
    let unreachable_nodes: BTreeSet<_> = unreachable.iter().map(|peer| peer.node).collect();
    let nodes: BTreeMap<u16, Peer> = reachable
        .iter()
        .filter_map(|peer| Some((index(peer)?, Peer { vtep: peer.vtep })))
        .collect();

    let mut networks = BTreeMap::new();
    let mut refused = BTreeMap::new();
    let mut mesh = None;
    for (id, table) in &view.tables {
        let backends = backends(table, &unreachable_nodes);
        match network(node, view, table, &backends, limits) {
            Ok(network) => {
                if table.network.ingress {
                    let keeps_clients = table
                        .network
                        .options
                        .get(OPTION_PRESERVE_CLIENT_IP)
                        .is_none_or(|value| value != "false");
                    let snat_address = if keeps_clients { None } else { Some(vtep) };
                    mesh = Some(Mesh {
                        network: id.to_string(),
                        ports: ports(node, table, &backends),
                        snat_address,
                    });
                }
                networks.insert(id.to_string(), network);
            }
            Err(reason) => {
                refused.insert(id.to_string(), reason);
            }
        }
    }

    let data_port = vxlan_port(view);
    let (tunnel, key_error) = match tunnel {
        _ if !needs_tunnel(view) => (None, None),
        Ok(end) => {
            (Some(tunnel_config(node, view, underlay.address, limits.of_tunnel(), end)), None)
        }
        Err(reason) => (None, Some(reason)),
    };

    let mut desired = DesiredState {
        node: own,
        vtep: underlay.address,
        data_port,
        nodes,
        networks,
        mesh,
        tunnel,
        checks_ingress_sources: !view.hosts.is_empty(),
    };
    for is_encrypted in [false, true] {
        let mtu = limits.of_transit(is_encrypted);
        if let Some(transit) = transit::plan_transit(node, view, is_encrypted, mtu) {
            desired.add_transit(transit);
        }
    }
    if view.encrypts_all() {
        desired.encrypt_all();
    }

    let unreachable_warning =
        if unreachable.is_empty() { None } else { Some(describe_unreachable(vtep, &unreachable)) };
    Ok(Plan { desired, refused, key_error, unreachable_warning })
}

fn describe_unreachable(own: IpAddr, others: &[&DataPathNode]) -> String {
    let one = others[0].vtep;
    let count = others.len();
    if one == own && others[0].is_behind_nat {
        return format!(
            "cluster networks cannot reach node {}, which has the same address {own} behind a NAT",
            others[0].node
        );
    }
    if one == own {
        let node = others[0].node;
        return format!(
            "cluster networks cannot reach node {node}, which has the same address {own}; remove \
             that node if it is gone"
        );
    }

    format!(
        "cluster networks on {own} cannot reach nodes with an address like {one} ({count} nodes): \
         all need IPv4, or all IPv6"
    )
}

/// Only nodes that share an encrypted network or an encrypted route with this node become WireGuard
/// peers.
fn tunnel_config(
    node: NodeId,
    view: &NetworkView,
    local: IpAddr,
    mtu: u32,
    end: LocalTunnel,
) -> TunnelConfig {
    let encrypted = || view.tables.values().filter(|table| table.network.encrypted);
    // Every node forwards published ports over the ingress network, whether or not it runs a task
    // there.
    let needs_all_nodes = view.encrypts_all() || encrypted().any(|table| table.network.ingress);
    let mut sharing = transit_peers(node, view, true);
    sharing.extend(
        encrypted().flat_map(|table| table.endpoints.values().map(|endpoint| endpoint.node)),
    );
    let others = view
        .nodes
        .values()
        .filter(|peer| peer.node != node && (needs_all_nodes || sharing.contains(&peer.node)));

    let is_behind_nat =
        view.nodes.get(&node).is_some_and(|own| own.is_behind_nat || own.vtep != local);
    let peers = others.filter_map(|peer| {
        let end = peer.tunnel?;
        let endpoint = SocketAddr::new(peer.vtep, end.port);
        // A manager at the same site sees no NAT.
        let leaves_site = is_public_address(peer.vtep) && !is_public_address(local);

        let tunnel_peer = TunnelPeer {
            public_key: end.public_key,
            endpoint,
            is_behind_nat: peer.is_behind_nat,
            needs_keepalive: is_behind_nat || leaves_site,
        };
        Some((index(peer)?, tunnel_peer))
    });

    TunnelConfig { key: end.key, port: end.port, mtu, peers: peers.collect() }
}

pub(super) fn index(node: &DataPathNode) -> Option<u16> {
    u16::try_from(node.index).ok().filter(|index| (1..=0x7fff).contains(index))
}

fn network(
    node: NodeId,
    view: &NetworkView,
    table: &NetworkTable,
    backends: &Backends,
    limits: MtuLimits,
) -> Result<Network, String> {
    let spec = &table.network;
    let name = &spec.name;
    let subnets: Vec<_> = spec
        .subnets
        .iter()
        .map(|subnet| Subnet { range: subnet.subnet.trunc(), gateway: subnet.gateway })
        .collect();
    if !subnets.iter().any(|subnet| subnet.gateway.is_ipv4()) {
        return Err(format!(
            "network {name} has no IPv4 subnet, which this version of Swarm needs"
        ));
    }
    let (mtu, tcp_mtu) = limits.of_network(spec)?;

    let mut local = BTreeSet::new();
    let mut remote = BTreeMap::new();
    let mut contested = BTreeSet::new();
    for endpoint in table.endpoints.values() {
        if endpoint.has_contested_address {
            contested.extend(endpoint.addresses.iter().copied());
        }
        for address in endpoint.addresses.iter().copied() {
            if endpoint.node == node {
                local.insert(address);
            } else if !endpoint.is_proxy_only
                && let Some(index) = view.nodes.get(&endpoint.node).and_then(index)
            {
                remote.insert(address, index);
            }
        }
    }

    let vips = table
        .services
        .values()
        .flat_map(|service| service.vips.iter().map(|vip| (*vip, service.service)));
    let same_family = |vip: IpAddr, service| {
        let tasks = backends.get(&service).into_iter().flatten();
        tasks.filter(|task| task.is_ipv4() == vip.is_ipv4()).copied().collect()
    };

    Ok(Network {
        vni: spec.vni,
        subnets,
        mtu,
        tcp_mtu,
        encrypted: spec.encrypted,
        local,
        remote,
        services: vips.map(|(vip, service)| (vip, same_family(vip, service))).collect(),
        transit: TransitRole::None,
        avoided: BTreeSet::new(),
        contested,
    })
}

/// The task addresses behind the VIPs and published ports of each service.
type Backends = BTreeMap<ServiceId, BTreeSet<IpAddr>>;

fn backends(table: &NetworkTable, unreachable: &BTreeSet<NodeId>) -> Backends {
    let usable = table
        .endpoints
        .values()
        .filter(|endpoint| endpoint.in_service && !unreachable.contains(&endpoint.node));

    let mut backends = Backends::new();
    for endpoint in usable {
        if let Some(service) = endpoint.service {
            backends.entry(service).or_default().extend(&endpoint.addresses);
        }
    }
    backends
}

/// Returns the ports that `node` publishes: the mesh ports and the host ports of its own tasks.
fn ports(
    node: NodeId,
    table: &NetworkTable,
    backends: &Backends,
) -> BTreeMap<(Protocol, u16), PublishedPort> {
    let mut published = BTreeMap::new();
    for endpoint in
        table.endpoints.values().filter(|endpoint| endpoint.node == node && endpoint.is_listed())
    {
        for port in endpoint.host_ports.iter().filter(|port| port.published_port != 0) {
            // If two tasks have the same port, one is about to stop. The other gets the port
            // afterwards.
            if let Some((key, target)) = port_mapping(port) {
                published.entry(key).or_insert_with(|| {
                    PublishedPort::new(target, endpoint.addresses.iter().copied().collect())
                });
            }
        }
    }

    for service in table.services.values() {
        let overrides_docker = service.port_handover == Some(PortHandover::Override);
        for port in service.active_ports() {
            let Some((key, target)) = port_mapping(port) else { continue };
            let tasks = backends.get(&service.service).cloned().unwrap_or_default();
            published.insert(key, PublishedPort { target, backends: tasks, overrides_docker });
        }
    }
    published
}

/// Returns the handovers by the name of the service.
pub(super) fn port_handovers(view: &NetworkView) -> BTreeMap<String, PortHandover> {
    let services = view
        .tables
        .values()
        .filter(|table| table.network.ingress)
        .flat_map(|table| table.services.values());
    services
        .filter_map(|service| {
            service.port_handover.map(|handover| (service.name.clone(), handover))
        })
        .collect()
}

/// Returns the published protocol and port, and the target port.
pub(super) fn port_mapping(port: &PortConfig) -> Option<((Protocol, u16), u16)> {
    let published = u16::try_from(port.published_port).ok()?;
    let target = u16::try_from(port.target_port).ok()?;
    Some(((protocol(port.protocol), published), target))
}

pub(super) fn protocol(protocol: PortProtocol) -> Protocol {
    match protocol {
        PortProtocol::Tcp => Protocol::Tcp,
        PortProtocol::Udp => Protocol::Udp,
        PortProtocol::Sctp => Protocol::Sctp,
    }
}

#[cfg(test)]
pub(super) mod tests;
