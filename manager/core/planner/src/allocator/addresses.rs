//! Allocates the addresses of tasks and attached containers, and the data path indexes of nodes.
//!
//! A task gets its addresses before it gets its node, and holds them until it ends. The search for
//! a free address starts after the network's cursor, so a released address is reused late.
//! Quarantined addresses come last. Nodes use no addresses. `lost_holders.rs` has the exception for
//! the successor of a task whose node is down, and `slot_addresses.rs` that for a slot which keeps
//! its address.

use super::reservations::{
    Reservation, Reservations, cached_fixed_addresses, find_fixed_addresses, recorded_slots,
};
use crate::accounting::quarantine::is_quarantined;
use crate::planning_pass::PlanningPass;
use ipnet::IpNet;
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};
use swarm_specs::predicates::template_needs_ingress;
use swarm_state::{Attachment, Change, Network, Node, Object, State};
use swarm_types::{NetworkId, NodeId, SharedSpec, Subnet, TaskSpec, Timestamp};

/// The address families as values of `is_ipv4`, in the order of allocation and display.
pub(crate) const FAMILIES: [bool; 2] = [true, false];
/// The search for a free address fails after this many candidates. No supported cluster uses that
/// many addresses.
const ADDRESSES_TRIED_MAX: u128 = 1 << 20;

/// Returns the cluster networks of a template in its own order, with the ingress network last.
/// Fails if one does not exist.
pub(crate) fn networks_of(state: &State, spec: &SharedSpec) -> Result<Vec<NetworkId>, String> {
    required_networks(state, &spec.template, template_needs_ingress(spec))
}

pub(crate) fn required_networks(
    state: &State,
    template: &TaskSpec,
    needs_ingress: bool,
) -> Result<Vec<NetworkId>, String> {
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

    if needs_ingress {
        let ingress = state
            .ingress()
            .ok_or("service needs ingress network, but no ingress network is present")?;
        networks.push(ingress.id);
    }

    Ok(networks)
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
        let all: u128 = subnets.map(count_assignable).sum();

        let held =
            state.addresses_of(network.id).take_while(|(address, _)| address.is_ipv4()).count()
                as u128;
        Self { all, free: all.saturating_sub(held) }
    }
}

/// Returns a task's addresses on all its networks, and allocates those missing from `held`. A
/// failure allocates nothing.
pub(crate) fn allocate_task_addresses(
    pass: &mut PlanningPass<'_>,
    spec: &SharedSpec,
    held: &[Attachment],
) -> Result<Vec<Attachment>, String> {
    let networks = networks_of(pass.state, spec)?;
    let has_address = |network: &NetworkId| held.iter().any(|a| a.network == *network);
    if let Some(reason) =
        networks.iter().filter(|n| !has_address(n)).find_map(|n| pass.allocations.exhausted.get(n))
    {
        return Err(reason.clone());
    }

    let mut attachments: Vec<Attachment> = Vec::new();
    let mut old_cursors: Vec<(NetworkId, Option<Vec<IpAddr>>)> = Vec::new();
    for network in networks {
        if let Some(attachment) = held.iter().find(|a| a.network == network) {
            attachments.push(attachment.clone());
            continue;
        }

        let cursors = pass.allocations.cursors.get(&network).cloned();
        match allocate_addresses(pass, network, &FAMILIES) {
            Ok(addresses) => attachments.push(Attachment { network, addresses }),
            Err(reason) => {
                undo_allocations(pass, &attachments, old_cursors);
                return Err(reason);
            }
        }
        old_cursors.push((network, cursors));
    }

    Ok(attachments)
}

/// Undoes the allocations of a task after one of its networks turned out to be exhausted.
fn undo_allocations(
    pass: &mut PlanningPass<'_>,
    attachments: &[Attachment],
    old_cursors: Vec<(NetworkId, Option<Vec<IpAddr>>)>,
) {
    for (network, cursors) in old_cursors {
        let allocations =
            attachments.iter().filter(|a| a.network == network).flat_map(|a| &a.addresses);
        for address in allocations {
            pass.allocations.addresses.remove(&(network, address.addr()));
        }

        match cursors {
            Some(cursors) => drop(pass.allocations.cursors.insert(network, cursors)),
            None => drop(pass.allocations.cursors.remove(&network)),
        }
    }
}

/// Returns the address families of a network in the order of [`FAMILIES`], or none if the network
/// does not exist.
pub(crate) fn families_of(state: &State, id: NetworkId) -> impl Iterator<Item = bool> {
    let network = state.network(id);
    FAMILIES.into_iter().filter(move |is_v4| {
        network.is_some_and(|n| n.subnets.iter().any(|s| s.subnet.addr().is_ipv4() == *is_v4))
    })
}

/// Allocates one address for each of these families that the network has.
pub(crate) fn allocate_addresses(
    pass: &mut PlanningPass<'_>,
    id: NetworkId,
    families: &[bool],
) -> Result<Vec<IpNet>, String> {
    if let Some(reason) = pass.allocations.exhausted.get(&id) {
        return Err(reason.clone());
    }

    let network =
        pass.state.network(id).cloned().ok_or_else(|| format!("network {id} not found"))?;
    let mut cursors =
        pass.allocations.cursors.get(&id).cloned().unwrap_or_else(|| cursors_of(&network));
    let fixed = cached_fixed_addresses(pass, &network);

    let mut addresses = Vec::new();
    for is_v4 in families.iter().copied() {
        let of_family: Vec<(usize, &Subnet)> = network
            .subnets
            .iter()
            .enumerate()
            .filter(|(_, s)| s.subnet.addr().is_ipv4() == is_v4)
            .collect();
        if of_family.is_empty() {
            continue;
        }

        let quarantined = pass.allocations.quarantined.get(&id).unwrap_or(&network.quarantined);
        let slots = recorded_slots(pass, &network);
        let reservations =
            Reservations { state: pass.state, network: &network, fixed: &fixed, slots };
        let free = |address: IpAddr| {
            pass.state.address_holder(id, address).is_none()
                && !pass.allocations.addresses.contains(&(id, address))
                && reservations.of_address(address) != Reservation::Firm
        };
        let found = first_free(&of_family, &cursors, free, |address| {
            is_quarantined(quarantined, address, pass.now)
                || is_host_address(pass.state, &network, address)
                || reservations.of_address(address) == Reservation::Weak
        });
        let Some((index, address)) = found else {
            let reason = exhausted_message(&network, is_v4);
            pass.allocations.exhausted.insert(id, reason.clone());
            return Err(reason);
        };

        cursors[index] = address;
        addresses.push(
            IpNet::new(address, network.subnets[index].subnet.prefix_len())
                .expect("the prefix length comes from a valid subnet"),
        );
    }

    pass.allocations.addresses.extend(addresses.iter().map(|net| (id, net.addr())));
    pass.allocations.cursors.insert(id, cursors);
    Ok(addresses)
}

/// A host cannot forward a published port to its own address.
pub(super) fn is_host_address(state: &State, network: &Network, address: IpAddr) -> bool {
    network.spec.ingress && state.nodes().any(|node| node.host_addresses.contains(&address))
}

/// Adds the prefix length of its subnet. Returns `None` if no task on the network can have the
/// address. It may lie outside the allocation range.
pub(super) fn with_prefix(network: &Network, address: IpAddr) -> Option<IpNet> {
    let mut subnets = network.subnets.iter();
    let subnet = subnets.find(|own| is_usable(own, address) && !is_reserved(own, address))?;
    IpNet::new(address, subnet.subnet.prefix_len()).ok()
}

/// Returns the next free address and the index of its subnet. Returns an avoided address only if
/// no other is free.
fn first_free(
    subnets: &[(usize, &Subnet)],
    cursors: &[IpAddr],
    free: impl Fn(IpAddr) -> bool,
    is_avoided: impl Fn(IpAddr) -> bool,
) -> Option<(usize, IpAddr)> {
    let search = |free: &dyn Fn(IpAddr) -> bool| {
        subnets.iter().find_map(|(index, subnet)| {
            next_free(subnet, cursors[*index], free).map(|address| (*index, address))
        })
    };
    search(&|address| free(address) && !is_avoided(address)).or_else(|| search(&free))
}

/// Chooses one address per family for a standalone container: the requested address, or else the
/// next free one.
pub(crate) fn choose_for_container(
    state: &State,
    network: &Network,
    requested: &[IpAddr],
    free: impl Fn(IpAddr) -> bool + Copy,
    now: Timestamp,
) -> Result<Vec<IpNet>, String> {
    let cursors = cursors_of(network);
    let fixed = find_fixed_addresses(state, network);
    let reservations =
        Reservations { state, network, fixed: &fixed, slots: &network.slot_addresses };
    let free =
        |address: IpAddr| free(address) && reservations.of_address(address) != Reservation::Firm;

    let mut addresses = Vec::new();
    for is_v4 in FAMILIES {
        let of_family: Vec<(usize, &Subnet)> = network
            .subnets
            .iter()
            .enumerate()
            .filter(|(_, s)| s.subnet.addr().is_ipv4() == is_v4)
            .collect();
        if of_family.is_empty() {
            continue;
        }

        let found = match requested.iter().find(|a| a.is_ipv4() == is_v4) {
            Some(address) => {
                let subnet = of_family.iter().map(|(_, s)| *s).find(|s| is_usable(s, *address));
                let subnet = subnet.ok_or_else(|| {
                    format!("address {address} does not belong to network {}", network.spec.name)
                })?;
                if is_reserved(subnet, *address) || !free(*address) {
                    return Err("Address already in use".to_owned());
                }
                Some((subnet, *address))
            }
            None => {
                let found = first_free(&of_family, &cursors, free, |address| {
                    is_quarantined(&network.quarantined, address, now)
                        || reservations.of_address(address) == Reservation::Weak
                });
                found.map(|(index, address)| (&network.subnets[index], address))
            }
        };

        let (subnet, address) = found.ok_or_else(|| exhausted_message(network, is_v4))?;
        addresses.push(
            IpNet::new(address, subnet.subnet.prefix_len())
                .expect("the prefix length comes from a valid subnet"),
        );
    }

    match requested.iter().find(|a| !addresses.iter().any(|net| net.addr() == **a)) {
        Some(other) => {
            Err(format!("address {other} does not belong to network {}", network.spec.name))
        }
        None => Ok(addresses),
    }
}

/// Gives each of these nodes the lowest free data path index. A cluster without networks needs no
/// indexes.
pub(crate) fn allocate_data_path_indexes(
    state: &State,
    without_data_path_index: &BTreeSet<NodeId>,
    changes: &mut Vec<Change>,
) {
    if without_data_path_index.is_empty() || state.networks().next().is_none() {
        return;
    }

    // With N nodes, the indexes up to N suffice.
    let mut is_taken = vec![false; state.node_count() + 1];
    for node in state.nodes() {
        if let Some(is_taken) = is_taken.get_mut(node.data_path_index as usize) {
            *is_taken = true;
        }
    }

    let mut free =
        (0..).zip(is_taken).skip(1).filter(|(_, is_taken)| !is_taken).map(|(index, _)| index);
    for (node, index) in
        without_data_path_index.iter().filter_map(|id| state.node(*id)).zip(&mut free)
    {
        changes.push(Change::update(Object::Node(Arc::new(Node {
            data_path_index: index,
            ..(**node).clone()
        }))));
    }
}

fn cursors_of(network: &Network) -> Vec<IpAddr> {
    if network.cursors.len() == network.subnets.len() {
        network.cursors.clone()
    } else {
        network.subnets.iter().map(|s| s.subnet.network()).collect()
    }
}

fn exhausted_message(network: &Network, is_v4: bool) -> String {
    let of_family = network.subnets.iter().filter(|s| s.subnet.addr().is_ipv4() == is_v4);
    let all: u128 = of_family.map(count_assignable).sum();
    format!("network {}: 0 of {all} addresses free", network.spec.name)
}

/// Counts the addresses that tasks and services can get. Each message names this total.
fn count_assignable(subnet: &Subnet) -> u128 {
    let (first, last) = bounds(subnet);
    let reserved: BTreeSet<u128> = std::iter::once(&subnet.gateway)
        .chain(subnet.reserved.values())
        .map(|address| to_integer(*address))
        .collect();

    capacity(subnet).saturating_sub(reserved.range(first..=last.max(first)).count() as u128)
}

/// Counts the addresses that a subnet has for its gateway, tasks and services.
fn capacity(subnet: &Subnet) -> u128 {
    let (first, last) = bounds(subnet);
    last.saturating_sub(first).saturating_add(1)
}

/// Returns the first and the last allocatable address as integers.
fn bounds(subnet: &Subnet) -> (u128, u128) {
    let all = subnet.subnet;
    let low = to_integer(all.network());
    let high = to_integer(all.broadcast());
    // Excludes the network and broadcast addresses, unless the subnet has no others.
    let (low, high) = if high - low >= 2 { (low + 1, high - 1) } else { (low, high) };

    match subnet.range {
        Some(range) => {
            (low.max(to_integer(range.network())), high.min(to_integer(range.broadcast())))
        }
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
    let cursor = to_integer(cursor);
    let start = if (first..last).contains(&cursor) { cursor + 1 } else { first };
    let is_v4 = subnet.subnet.addr().is_ipv4();
    let candidates =
        (0..count.min(ADDRESSES_TRIED_MAX)).map(|step| first + (start - first + step) % count);
    candidates.map(|n| from_integer(n, is_v4)).find(|a| !is_reserved(subnet, *a) && free(*a))
}

fn is_reserved(subnet: &Subnet, address: IpAddr) -> bool {
    address == subnet.gateway || subnet.reserved.values().any(|reserved| *reserved == address)
}

/// Whether the address is a host address of the subnet, inside or outside its allocation range.
fn is_usable(subnet: &Subnet, address: IpAddr) -> bool {
    let (first, last) = bounds(&Subnet { range: None, ..subnet.clone() });
    subnet.subnet.contains(&address) && (first..=last).contains(&to_integer(address))
}

fn to_integer(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => u128::from(u32::from(v4)),
        IpAddr::V6(v6) => u128::from(v6),
    }
}

fn from_integer(number: u128, is_v4: bool) -> IpAddr {
    match u32::try_from(number) {
        Ok(v4) if is_v4 => IpAddr::V4(Ipv4Addr::from(v4)),
        _ => IpAddr::V6(Ipv6Addr::from(number)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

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
    fn addresses_are_allocated_in_order_and_released_ones_are_reused_last() {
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
    fn reserved_addresses_do_not_count_as_free() {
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
            quarantined: BTreeMap::new(),
            slot_addresses: Default::default(),
            removed_at: None,
        };
        assert_eq!(
            FreeAddresses::of(&State::default(), &network),
            FreeAddresses { all: 4, free: 4 }
        );
    }

    #[test]
    fn ranges_and_reserved_addresses_are_kept() {
        let mut net = subnet("fd00:1::/64", "fd00:1::1");
        net.range = Some("fd00:1::10/126".parse().expect("a subnet"));
        net.reserved.insert("router".into(), ip("fd00:1::11"));
        let allocations: Vec<_> =
            std::iter::successors(next_free(&net, ip("fd00:1::"), |_| true), |last| {
                next_free(&net, *last, |_| true)
            })
            .take(3)
            .collect();
        assert_eq!(allocations, [ip("fd00:1::10"), ip("fd00:1::12"), ip("fd00:1::13")]);
        assert_eq!(capacity(&net), 4);
    }
}
