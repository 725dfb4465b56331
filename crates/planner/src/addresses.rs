//! Addresses of tasks and services on cluster networks, and ports of the routing mesh that nobody chose.
//!
//! An address is given at a task's birth, together with its node or before, and is free again only when the task has ended
//! or the service is gone. The search for a free one begins behind the address given last, which the network remembers, so
//! that a freed one is used again late, and one that a lost node may still have last of all. No address is spent on a node.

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

/// Ports of the routing mesh that are chosen where none was named: Docker's range.
const DYNAMIC_PORTS: std::ops::RangeInclusive<u32> = 30_000..=32_767;
/// Whether addresses are of IPv4, in the order in which they are given and shown.
const KINDS: [bool; 2] = [true, false];
/// Addresses looked at for one free one, at most; a larger subnet that is fuller than this holds no cluster we can serve.
const ADDRESSES_TRIED_MAX: u128 = 1 << 20;

/// What this pass has given out, on top of what the state says.
#[derive(Debug, Default)]
pub(crate) struct Given {
    addresses: BTreeSet<(NetworkId, IpAddr)>,
    ports: BTreeSet<(PortProtocol, u32)>,
    cursors: BTreeMap<NetworkId, Vec<IpAddr>>,
    /// Of networks that have to remember more of them than they do.
    pub(crate) doubtful: BTreeMap<NetworkId, Doubtful>,
    /// Networks without a free address, and how to say so.
    full: BTreeMap<NetworkId, String>,
}

/// The cluster networks that a task of this template is on, in the template's order, the ingress network last. `None` if one
/// of them does not exist.
pub(crate) fn networks_of(state: &State, spec: &SharedSpec) -> Result<Vec<NetworkId>, String> {
    let ports = spec.endpoint.as_ref().map_or(&[][..], |e| &e.ports);
    wanted(state, &spec.template, ports)
}

fn wanted(state: &State, template: &TaskSpec, ports: &[PortConfig]) -> Result<Vec<NetworkId>, String> {
    let mut networks = Vec::new();
    // Names that are no ids mean the engine's own networks.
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

/// Whether a service publishes ports over the routing mesh.
pub(crate) fn is_meshed(spec: &ServiceSpec) -> bool {
    spec.endpoint_spec.as_ref().is_some_and(|e| e.ports.iter().any(is_mesh_port))
}

fn is_mesh_port(port: &PortConfig) -> bool {
    port.publish_mode == PublishMode::Ingress
}

/// Gives the service the virtual addresses and ports that it lacks, and takes those that it does not need any more.
///
/// # Errors
/// Why one could not be given. What could be is given.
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
        // Services that are older than this version have one address on networks of two kinds.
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
    // A service that went back to an older spec by itself may have lost a port meanwhile, and may get it back.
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

/// Takes ports out of the service's endpoint that another one got while it did not have them.
pub(crate) fn drop_taken_ports(state: &State, id: ServiceId, endpoint: &mut Endpoint) {
    let is_taken = |p: &PortConfig| state.port_holder(p.protocol, p.published_port).is_some_and(|holder| holder != id);
    endpoint.ports.retain(|p| !is_mesh_port(p) || p.published_port == 0 || !is_taken(p));
}

/// What the API would have said.
fn port_taken(state: &State, port: &PortConfig, holder: ServiceId) -> String {
    let name = state.service(holder).map(|s| s.current.spec.name.clone()).unwrap_or_default();
    PortInUse { port: port.published_port, mode: PublishMode::Ingress, name, id: holder }.to_string()
}

/// How many addresses of one kind a network has, the gateway and those that are never given left out, and how many are free.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FreeAddresses {
    /// For tasks and services.
    pub all: u128,
    /// Of those.
    pub free: u128,
}

impl FreeAddresses {
    /// The IPv4 addresses of a network: the kind that runs out.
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

/// The addresses of a new task of this template; those it has already are kept.
///
/// # Errors
/// Why one could not be given; nothing is given then that another task would miss.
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

/// Undoes what was given on the networks before the one that had nothing.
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

/// The kinds of addresses that a network has, in the order of [`KINDS`]; none if it does not exist.
fn kinds_of(state: &State, id: NetworkId) -> impl Iterator<Item = bool> {
    let network = state.network(id);
    KINDS.into_iter().filter(move |is_v4| network.is_some_and(|n| n.subnets.iter().any(|s| s.subnet.addr().is_ipv4() == *is_v4)))
}

/// One free address of each of these kinds that the network has.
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
        addresses.push(IpNet::new(address, network.subnets[index].subnet.prefix_len()).expect("the length is that of a subnet"));
    }
    pass.given.addresses.extend(addresses.iter().map(|net| (id, net.addr())));
    pass.given.cursors.insert(id, cursors);
    Ok(addresses)
}

/// The next free address in one of these subnets, with its number; one in doubt only when there is no other.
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

/// Addresses for a container that attaches by itself: those asked for, and where none of a kind was, the next free one.
///
/// # Errors
/// Why one cannot be had.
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
                let subnet = subnet.ok_or_else(|| format!("address {address} is none of network {}", network.spec.name))?;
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
        addresses.push(IpNet::new(address, subnet.subnet.prefix_len()).expect("the length is that of a subnet"));
    }
    match asked.iter().find(|a| !addresses.iter().any(|net| net.addr() == **a)) {
        Some(other) => Err(format!("address {other} is none of network {}", network.spec.name)),
        None => Ok(addresses),
    }
}

/// What the networks of which this pass gave addresses have to remember.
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

/// Gives nodes their number in the data path: the lowest that no node has. Without networks nobody needs one.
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

/// How many addresses a subnet has for its gateway, tasks and services.
fn capacity(subnet: &Subnet) -> u128 {
    let (first, last) = bounds(subnet);
    last.saturating_sub(first).saturating_add(1)
}

/// The first and the last address that may be given, as numbers.
fn bounds(subnet: &Subnet) -> (u128, u128) {
    let all = subnet.subnet;
    let (low, high) = (number(all.network()), number(all.broadcast()));
    // The ends of a subnet with room mean all of it.
    let (low, high) = if high - low >= 2 { (low + 1, high - 1) } else { (low, high) };
    match subnet.range {
        Some(range) => (low.max(number(range.network())), high.min(number(range.broadcast()))),
        None => (low, high),
    }
}

/// The first free address behind `cursor`, going round once.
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

/// Whether an address is kept for the router or for something that is no task.
fn is_reserved(subnet: &Subnet, address: IpAddr) -> bool {
    address == subnet.gateway || subnet.reserved.values().any(|reserved| *reserved == address)
}

/// Whether an address stands for one host of the subnet, in its range of automatic ones or not.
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
