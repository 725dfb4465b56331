//! Allocates the addresses of tasks and attached containers, and the data path indexes of nodes.
//!
//! A task gets its addresses before it gets its node, and holds them until it ends. The search for a free address starts after the
//! network's cursor, so a released address is reused late. Quarantined addresses come last. Nodes use no addresses.

use crate::{
    doubtful::{Doubtful, is_doubtful},
    draft::Pass,
};
use ipnet::IpNet;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};
use swarm_state::{Attachment, Change, Network, Node, Object, State};
use swarm_types::{
    Endpoint, EndpointMode, NetworkId, NodeId, PortConfig, PortProtocol, PublishMode, ServiceId, ServiceSpec, SharedSpec, Subnet, TaskSpec,
    Timestamp, VirtualIp, validate::PortInUse,
};

/// Docker's range for ingress ports whose spec names no number.
const DYNAMIC_PORTS: std::ops::RangeInclusive<u32> = 30_000..=32_767;
/// The address families as values of `is_ipv4`, in the order of allocation and display.
const KINDS: [bool; 2] = [true, false];
/// The search for a free address fails after this many candidates. No supported cluster uses that many addresses.
const ADDRESSES_TRIED_MAX: u128 = 1 << 20;

/// The addresses and ports that one pass has allocated in addition to those in the state.
#[derive(Debug, Default)]
pub(crate) struct Given {
    addresses: BTreeSet<(NetworkId, IpAddr)>,
    ports: BTreeSet<(PortProtocol, u32)>,
    cursors: BTreeMap<NetworkId, Vec<IpAddr>>,
    /// The new quarantine list of each network whose stored list is incomplete.
    pub(crate) doubtful: BTreeMap<NetworkId, Doubtful>,
    /// The networks without a free address, each with its error message.
    full: BTreeMap<NetworkId, String>,
}

/// Returns the cluster networks of a template in its own order, with the ingress network last. Fails if one does not exist.
pub(crate) fn networks_of(state: &State, spec: &SharedSpec) -> Result<Vec<NetworkId>, String> {
    let ports = spec.endpoint.as_ref().map_or(&[][..], |e| &e.ports);
    wanted(state, &spec.template, ports)
}

fn wanted(state: &State, template: &TaskSpec, ports: &[PortConfig]) -> Result<Vec<NetworkId>, String> {
    let mut networks = Vec::new();
    // A target that is not an id names one of the engine's own networks.
    for id in template.networks.iter().filter_map(|n| NetworkId::parse(&n.target).ok()) {
        if state.live_network(id).is_none() {
            return Err(format!("network {id} not found"));
        }
        if !networks.contains(&id) {
            networks.push(id);
        }
    }
    if ports.iter().any(is_mesh_port) {
        let ingress = state.ingress().ok_or("service needs ingress network, but no ingress network is present")?;
        networks.push(ingress.id);
    }
    Ok(networks)
}

pub(crate) fn is_meshed(spec: &ServiceSpec) -> bool {
    spec.endpoint_spec.as_ref().is_some_and(|e| e.ports.iter().any(is_mesh_port))
}

fn is_mesh_port(port: &PortConfig) -> bool {
    port.publish_mode == PublishMode::Ingress
}

/// Allocates the VIPs and ingress ports that the service lacks, and releases the VIPs that it no longer needs. If one allocation fails, the
/// others stay in effect.
pub(crate) fn settle_service(pass: &mut Pass<'_>, id: ServiceId) -> Result<(), String> {
    let Some(service) = pass.service(id).cloned() else { return Ok(()) };
    let spec: &ServiceSpec = &service.current.spec;
    let mode = spec.endpoint_spec.as_ref().and_then(|e| e.mode).unwrap_or_default();
    let asked = spec.endpoint_spec.as_ref().map_or(&[][..], |e| &e.ports);
    let networks = match mode {
        EndpointMode::Vip => wanted(pass.state, &spec.task_template, asked)?,
        EndpointMode::Dnsrr => Vec::new(),
    };
    let mut endpoint = service.endpoint.clone();
    let mut refused = Ok(());
    endpoint.virtual_ips.retain(|vip| NetworkId::parse(&vip.network_id).is_ok_and(|id| networks.contains(&id)));
    for network in networks {
        // A service that an earlier version stored has only one VIP on a dual-stack network.
        let has = |is_v4: &bool| {
            let mut own = endpoint.virtual_ips.iter().filter(|vip| vip.network_id == network.as_str());
            own.any(|vip| vip.addr.contains(':') != *is_v4)
        };
        let lacking: Vec<bool> = kinds_of(pass.state, network).filter(|is_v4| !has(is_v4)).collect();
        if lacking.is_empty() {
            continue;
        }
        match give(pass, network, &lacking) {
            Ok(addresses) => {
                let vip = |net: &IpNet| VirtualIp { network_id: network.to_string(), addr: net.to_string() };
                endpoint.virtual_ips.extend(addresses.iter().map(vip));
            }
            Err(reason) => refused = Err(reason),
        }
    }
    // An automatic rollback drops a port that another service holds. The service gets the port back when it is free.
    for port in asked.iter().filter(|p| is_mesh_port(p) && p.published_port != 0) {
        let place = (port.protocol, port.published_port);
        if endpoint.ports.iter().any(|have| is_mesh_port(have) && (have.protocol, have.published_port) == place) {
            continue;
        }
        match pass.state.port_holder(place.0, place.1).filter(|holder| *holder != id) {
            Some(holder) => refused = Err(port_taken(pass.state, port, holder)),
            None if pass.given.ports.insert(place) => endpoint.ports.push(port.clone()),
            None => {}
        }
    }
    for port in endpoint.ports.iter_mut().filter(|p| p.publish_mode == PublishMode::Ingress && p.published_port == 0) {
        let (state, given) = (pass.state, &mut pass.given);
        let free = |number: &u32| state.port_holder(port.protocol, *number).is_none() && !given.ports.contains(&(port.protocol, *number));
        match DYNAMIC_PORTS.clone().find(free) {
            Some(number) => {
                given.ports.insert((port.protocol, number));
                port.published_port = number;
            }
            None => refused = Err("no port of the routing mesh is free".to_owned()),
        }
    }
    if endpoint != service.endpoint {
        pass.edit_service(id, |service| service.endpoint = endpoint);
    }
    refused
}

/// Removes the ingress ports that another service holds from the endpoint.
pub(crate) fn drop_taken_ports(state: &State, id: ServiceId, endpoint: &mut Endpoint) {
    let is_taken = |p: &PortConfig| state.port_holder(p.protocol, p.published_port).is_some_and(|holder| holder != id);
    endpoint.ports.retain(|p| !is_mesh_port(p) || p.published_port == 0 || !is_taken(p));
}

/// Returns the same message as the API does for a port conflict.
fn port_taken(state: &State, port: &PortConfig, holder: ServiceId) -> String {
    let name = state.service(holder).map(|s| s.current.spec.name.clone()).unwrap_or_default();
    PortInUse { port: port.published_port, mode: PublishMode::Ingress, name, id: holder }.to_string()
}

/// The address counts of a network, without its gateways and reserved addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FreeAddresses {
    pub all: u128,
    pub free: u128,
}

impl FreeAddresses {
    /// Counts the IPv4 addresses only, because IPv6 subnets rarely run out.
    #[must_use]
    pub fn of(state: &State, network: &Network) -> Self {
        let subnets = network.subnets.iter().filter(|s| s.subnet.addr().is_ipv4());
        let all = subnets.map(|s| {
            let (first, last) = bounds(s);
            let kept: BTreeSet<u128> = std::iter::once(&s.gateway).chain(s.reserved.values()).map(|a| number(*a)).collect();
            capacity(s).saturating_sub(kept.range(first..=last.max(first)).count() as u128)
        });
        let all = all.sum();
        let held = state.addresses_of(network.id).take_while(|(address, _)| address.is_ipv4()).count() as u128;
        Self { all, free: all.saturating_sub(held) }
    }
}

/// Returns a task's addresses on all its networks, and allocates those missing from `held`. A failure allocates nothing.
pub(crate) fn attach(pass: &mut Pass<'_>, spec: &SharedSpec, held: &[Attachment]) -> Result<Vec<Attachment>, String> {
    let networks = networks_of(pass.state, spec)?;
    let is_held = |network: &NetworkId| held.iter().any(|a| a.network == *network);
    if let Some(reason) = networks.iter().filter(|n| !is_held(n)).find_map(|n| pass.given.full.get(n)) {
        return Err(reason.clone());
    }
    let mut attachments: Vec<Attachment> = Vec::new();
    let mut moved: Vec<(NetworkId, Option<Vec<IpAddr>>)> = Vec::new();
    for network in networks {
        if let Some(attachment) = held.iter().find(|a| a.network == network) {
            attachments.push(attachment.clone());
            continue;
        }
        let cursors = pass.given.cursors.get(&network).cloned();
        match give(pass, network, &KINDS) {
            Ok(addresses) => attachments.push(Attachment { network, addresses }),
            Err(reason) => {
                take_back(pass, &attachments, moved);
                return Err(reason);
            }
        }
        moved.push((network, cursors));
    }
    Ok(attachments)
}

/// Undoes the allocations of a task after one of its networks turned out to be exhausted.
fn take_back(pass: &mut Pass<'_>, attachments: &[Attachment], moved: Vec<(NetworkId, Option<Vec<IpAddr>>)>) {
    for (network, cursors) in moved {
        let given = attachments.iter().filter(|a| a.network == network).flat_map(|a| &a.addresses);
        for address in given {
            pass.given.addresses.remove(&(network, address.addr()));
        }
        match cursors {
            Some(cursors) => drop(pass.given.cursors.insert(network, cursors)),
            None => drop(pass.given.cursors.remove(&network)),
        }
    }
}

/// Returns the address families of a network in the order of [`FAMILIES`], or none if the network does not exist.
fn kinds_of(state: &State, id: NetworkId) -> impl Iterator<Item = bool> {
    let network = state.network(id);
    KINDS.into_iter().filter(move |is_v4| network.is_some_and(|n| n.subnets.iter().any(|s| s.subnet.addr().is_ipv4() == *is_v4)))
}

/// Allocates one address for each of these families that the network has.
fn give(pass: &mut Pass<'_>, id: NetworkId, kinds: &[bool]) -> Result<Vec<IpNet>, String> {
    if let Some(reason) = pass.given.full.get(&id) {
        return Err(reason.clone());
    }
    let network = pass.state.network(id).cloned().ok_or_else(|| format!("network {id} not found"))?;
    let mut cursors = pass.given.cursors.get(&id).cloned().unwrap_or_else(|| cursors_of(&network));
    let mut addresses = Vec::new();
    for is_v4 in kinds.iter().copied() {
        let of_kind: Vec<(usize, &Subnet)> =
            network.subnets.iter().enumerate().filter(|(_, s)| s.subnet.addr().is_ipv4() == is_v4).collect();
        if of_kind.is_empty() {
            continue;
        }
        let doubtful = pass.given.doubtful.get(&id).unwrap_or(&network.doubtful);
        let free = |address: IpAddr| pass.state.address_holder(id, address).is_none() && !pass.given.addresses.contains(&(id, address));
        let found = first_free(&of_kind, &cursors, free, |address| is_doubtful(doubtful, address, pass.now));
        let Some((index, address)) = found else {
            let reason = exhausted(&network, is_v4);
            pass.given.full.insert(id, reason.clone());
            return Err(reason);
        };
        cursors[index] = address;
        addresses
            .push(IpNet::new(address, network.subnets[index].subnet.prefix_len()).expect("the prefix length comes from a valid subnet"));
    }
    pass.given.addresses.extend(addresses.iter().map(|net| (id, net.addr())));
    pass.given.cursors.insert(id, cursors);
    Ok(addresses)
}

/// Returns the next free address and the index of its subnet. Returns a quarantined address only if no other is free.
fn first_free(
    subnets: &[(usize, &Subnet)],
    cursors: &[IpAddr],
    free: impl Fn(IpAddr) -> bool,
    in_doubt: impl Fn(IpAddr) -> bool,
) -> Option<(usize, IpAddr)> {
    let look = |free: &dyn Fn(IpAddr) -> bool| {
        subnets.iter().find_map(|(index, subnet)| next_free(subnet, cursors[*index], free).map(|address| (*index, address)))
    };
    look(&|address| free(address) && !in_doubt(address)).or_else(|| look(&free))
}

/// Chooses one address per family for a standalone container: the requested address, or else the next free one.
pub(crate) fn choose(state: &State, network: &Network, asked: &[IpAddr], now: Timestamp) -> Result<Vec<IpNet>, String> {
    let cursors = cursors_of(network);
    let free = |address: IpAddr| state.address_holder(network.id, address).is_none();
    let mut addresses = Vec::new();
    for is_v4 in KINDS {
        let of_kind: Vec<(usize, &Subnet)> =
            network.subnets.iter().enumerate().filter(|(_, s)| s.subnet.addr().is_ipv4() == is_v4).collect();
        if of_kind.is_empty() {
            continue;
        }
        let found = match asked.iter().find(|a| a.is_ipv4() == is_v4) {
            Some(address) => {
                let subnet = of_kind.iter().map(|(_, s)| *s).find(|s| is_usable(s, *address));
                let subnet = subnet.ok_or_else(|| format!("address {address} does not belong to network {}", network.spec.name))?;
                if is_reserved(subnet, *address) || !free(*address) {
                    return Err("Address already in use".to_owned());
                }
                Some((subnet, *address))
            }
            None => {
                let found = first_free(&of_kind, &cursors, free, |address| is_doubtful(&network.doubtful, address, now));
                found.map(|(index, address)| (&network.subnets[index], address))
            }
        };
        let (subnet, address) = found.ok_or_else(|| exhausted(network, is_v4))?;
        addresses.push(IpNet::new(address, subnet.subnet.prefix_len()).expect("the prefix length comes from a valid subnet"));
    }
    match asked.iter().find(|a| !addresses.iter().any(|net| net.addr() == **a)) {
        Some(other) => Err(format!("address {other} does not belong to network {}", network.spec.name)),
        None => Ok(addresses),
    }
}

/// Returns the changes that store the new cursors and quarantine lists.
pub(crate) fn remember(state: &State, given: &Given) -> Vec<Change> {
    let networks: BTreeSet<NetworkId> = given.cursors.keys().chain(given.doubtful.keys()).copied().collect();
    let changed = networks.into_iter().filter_map(|id| {
        let stored = state.network(id)?;
        let mut network = (**stored).clone();
        if let Some(cursors) = given.cursors.get(&id) {
            network.cursors.clone_from(cursors);
        }
        if let Some(doubtful) = given.doubtful.get(&id) {
            network.doubtful.clone_from(doubtful);
        }
        (network != **stored).then(|| Change::update(Object::Network(Arc::new(network))))
    });
    changed.collect()
}

/// Gives each of these nodes the lowest free data path index. A cluster without networks needs no indexes.
pub(crate) fn number_nodes(state: &State, unnumbered: &BTreeSet<NodeId>, changes: &mut Vec<Change>) {
    if unnumbered.is_empty() || state.networks().next().is_none() {
        return;
    }
    let taken: BTreeSet<u32> = state.nodes().map(|n| n.data_path_index).collect();
    let mut free = (1..).filter(|index| !taken.contains(index));
    for (node, index) in unnumbered.iter().filter_map(|id| state.node(*id)).zip(&mut free) {
        changes.push(Change::update(Object::Node(Arc::new(Node { data_path_index: index, ..(**node).clone() }))));
    }
}

fn cursors_of(network: &Network) -> Vec<IpAddr> {
    if network.cursors.len() == network.subnets.len() {
        network.cursors.clone()
    } else {
        network.subnets.iter().map(|s| s.subnet.network()).collect()
    }
}

fn exhausted(network: &Network, is_v4: bool) -> String {
    let of_kind = network.subnets.iter().filter(|s| s.subnet.addr().is_ipv4() == is_v4);
    let all: u128 = of_kind.map(capacity).sum();
    format!("network {}: 0 of {all} addresses free", network.spec.name)
}

/// Counts the addresses that a subnet has for its gateway, tasks and services.
fn capacity(subnet: &Subnet) -> u128 {
    let (first, last) = bounds(subnet);
    last.saturating_sub(first).saturating_add(1)
}

/// Returns the first and the last allocatable address as integers.
fn bounds(subnet: &Subnet) -> (u128, u128) {
    let all = subnet.subnet;
    let (low, high) = (number(all.network()), number(all.broadcast()));
    // Excludes the network and broadcast addresses, unless the subnet has no others.
    let (low, high) = if high - low >= 2 { (low + 1, high - 1) } else { (low, high) };
    match subnet.range {
        Some(range) => (low.max(number(range.network())), high.min(number(range.broadcast()))),
        None => (low, high),
    }
}

/// Returns the first free address after `cursor`, wrapping around once.
fn next_free(subnet: &Subnet, cursor: IpAddr, free: impl Fn(IpAddr) -> bool) -> Option<IpAddr> {
    let (first, last) = bounds(subnet);
    if first > last {
        return None;
    }
    let count = last - first + 1;
    let cursor = number(cursor);
    let start = if (first..last).contains(&cursor) { cursor + 1 } else { first };
    let is_v4 = subnet.subnet.addr().is_ipv4();
    let round = (0..count.min(ADDRESSES_TRIED_MAX)).map(|step| first + (start - first + step) % count);
    round.map(|n| address(n, is_v4)).find(|a| !is_reserved(subnet, *a) && free(*a))
}

fn is_reserved(subnet: &Subnet, address: IpAddr) -> bool {
    address == subnet.gateway || subnet.reserved.values().any(|reserved| *reserved == address)
}

/// Whether the address is a host address of the subnet, inside or outside its allocation range.
fn is_usable(subnet: &Subnet, address: IpAddr) -> bool {
    let (first, last) = bounds(&Subnet { range: None, ..subnet.clone() });
    subnet.subnet.contains(&address) && (first..=last).contains(&number(address))
}

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => u128::from(u32::from(v4)),
        IpAddr::V6(v6) => u128::from(v6),
    }
}

fn address(number: u128, is_v4: bool) -> IpAddr {
    match u32::try_from(number) {
        Ok(v4) if is_v4 => IpAddr::V4(Ipv4Addr::from(v4)),
        _ => IpAddr::V6(Ipv6Addr::from(number)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subnet(cidr: &str, gateway: &str) -> Subnet {
        Subnet {
            subnet: cidr.parse().expect("a subnet"),
            gateway: gateway.parse().expect("an address"),
            range: None,
            reserved: BTreeMap::new(),
        }
    }

    fn ip(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    #[test]
    fn addresses_are_given_in_turn_and_freed_ones_come_last() {
        let net = subnet("10.0.1.0/29", "10.0.1.1");
        let mut held = BTreeSet::new();
        let mut cursor = ip("10.0.1.0");
        for last in 2..=6 {
            cursor = next_free(&net, cursor, |a| !held.contains(&a)).expect("is free");
            assert_eq!(cursor, ip(&format!("10.0.1.{last}")));
            held.insert(cursor);
        }
        assert_eq!(next_free(&net, cursor, |a| !held.contains(&a)), None);
        held.remove(&ip("10.0.1.2"));
        held.remove(&ip("10.0.1.5"));
        assert_eq!(next_free(&net, ip("10.0.1.4"), |a| !held.contains(&a)), Some(ip("10.0.1.5")));
        assert_eq!(next_free(&net, ip("10.0.1.6"), |a| !held.contains(&a)), Some(ip("10.0.1.2")));
    }

    #[test]
    fn what_is_never_given_is_no_room() {
        let mut net = subnet("10.0.1.0/29", "10.0.1.1");
        net.reserved.insert("router".into(), ip("10.0.1.6"));
        let network = Network {
            id: NetworkId::from_random([1; 16]),
            version: swarm_types::Version::default(),
            created_at: swarm_types::Timestamp::default(),
            spec: swarm_types::NetworkSpec::default(),
            subnets: vec![net],
            vni: 4096,
            cursors: vec![],
            doubtful: BTreeMap::new(),
            removed_at: None,
        };
        assert_eq!(FreeAddresses::of(&State::default(), &network), FreeAddresses { all: 4, free: 4 });
    }

    #[test]
    fn ranges_and_reserved_addresses_are_kept() {
        let mut net = subnet("fd00:1::/64", "fd00:1::1");
        net.range = Some("fd00:1::10/126".parse().expect("a subnet"));
        net.reserved.insert("router".into(), ip("fd00:1::11"));
        let given: Vec<_> =
            std::iter::successors(next_free(&net, ip("fd00:1::"), |_| true), |last| next_free(&net, *last, |_| true)).take(3).collect();
        assert_eq!(given, [ip("fd00:1::10"), ip("fd00:1::12"), ip("fd00:1::13")]);
        assert_eq!(capacity(&net), 4);
    }
}
