//! Computes the desired addresses, neighbours, FDB entries, policy rules and routes of each
//! namespace. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::Ipv4Net;

use crate::desired::{DesiredState, Family, Network, TransitRole};
use crate::devices::fwmark_rules::{NODE_MARKS, rules_of};
use crate::devices::kernel::Link;
use crate::devices::routes::{Entries, Key, MAIN, Value, task_links, unspecified};
use crate::devices::vxlan::MESH_VNI;
use crate::names::{
    Prefix, TRANSIT_LINK, TRANSIT_RANGE, UPLINK, VXLAN, mesh_hop, mesh_mac, node_address, node_hop,
    node_mac, target_link, transit_address, tunnel_address,
};

/// Returns the entries of a network's namespace. `uplinks` has the host's uplink addresses, for the
/// ingress network only.
pub(crate) fn in_network(
    desired: &DesiredState,
    network: &Network,
    links: &BTreeMap<String, Link>,
    uplinks: &[IpAddr],
) -> Entries {
    let mut entries = Entries::new();
    for subnet in &network.subnets {
        entries.insert(Key::Address(subnet.gateway), Value::Present);
        entries.insert(
            Key::Route(MAIN, subnet.range.network(), subnet.range.prefix_len()),
            Value::Unreachable,
        );
    }
    entries.extend(network.services.keys().map(|vip| (Key::Address(*vip), Value::Present)));

    // The restarted container of an ended task may have the address of a newer task. Later entries
    // replace earlier ones, so the route leads to the newest link, or to the other node.
    let mut oldest_first: Vec<_> = task_links(links).collect();
    oldest_first.sort_by_key(|(_, link)| link.index);
    for (task, link) in oldest_first {
        entries.insert(Key::Route(MAIN, task.into(), 32), Value::Link(link.index));
        if let Some(ipv6) = link.ipv6.map(IpAddr::from)
            && let Some(subnet) = network.subnet_of(ipv6)
        {
            entries.insert(Key::Route(MAIN, ipv6, 128), Value::Link(link.index));
            entries.insert(Key::Router(link.index, subnet.gateway), Value::Present);
        }
    }

    for host in uplinks {
        if let Some(device) = links.get(UPLINK) {
            entries.insert(
                Key::Route(MAIN, unspecified(Family::of(*host)), 0),
                Value::Via(*host, device.index),
            );
        }
    }
    entries.extend(over_transit_links(desired, network, links));

    // All remaining entries need the VXLAN device.
    let Some(vxlan) = links.get(VXLAN).map(|link| link.index) else { return entries };
    let families: BTreeSet<_> = network.families().collect();
    entries.extend(to_nodes(desired, network, &families, None));
    entries.extend(to_tasks(desired, network, &families, MAIN, vxlan));

    // A marked reply returns to the mesh device of the node that received its connection.
    for family in uplinks.iter().map(|host| Family::of(*host)) {
        for (node, peer) in &desired.nodes {
            let hop = mesh_hop(*node, family);
            entries.insert(Key::Neighbour(hop), Value::Mac(mesh_mac(*node)));
            entries.insert(
                Key::Forwarding(mesh_mac(*node)),
                Value::Vtep(vtep(network, *node, peer.vtep), Some(MESH_VNI)),
            );

            entries.extend(rules_of(*node, family).map(|rule| (Key::Rule(rule), Value::Present)));
            entries.insert(
                Key::Route(NODE_MARKS + u32::from(*node), unspecified(family), 0),
                Value::Via(hop, vxlan),
            );

            // The return route for VIP connections that this node's ingress namespace SNATed.
            let address = node_address(*node, family);
            entries.insert(
                Key::Route(MAIN, address, family.bits()),
                Value::Via(node_hop(*node, family), vxlan),
            );
        }
    }

    entries
}

/// Returns the entries of the host's mesh device, which reach the ingress tasks on other nodes.
pub(crate) fn in_host(
    prefix: Prefix,
    desired: &DesiredState,
    ingress: &Network,
    families: &BTreeSet<Family>,
    mesh_device: u32,
) -> Entries {
    let mut entries = to_nodes(desired, ingress, families, Some(ingress.vni));
    entries.extend(to_tasks(desired, ingress, families, prefix.mesh_table(), mesh_device));
    entries
}

/// Returns the routes from a transit network to the local tasks, or those back to the proxies.
fn over_transit_links(
    desired: &DesiredState,
    network: &Network,
    links: &BTreeMap<String, Link>,
) -> Entries {
    let route = |to: Ipv4Net, hop: IpAddr, link: &str| {
        let device = links.get(link)?.index;
        Some((Key::Route(MAIN, to.network().into(), to.prefix_len()), Value::Via(hop, device)))
    };

    match &network.transit {
        TransitRole::None => Entries::new(),
        TransitRole::Target(_) => {
            route(TRANSIT_RANGE, transit_address(desired.node).into(), TRANSIT_LINK)
                .into_iter()
                .collect()
        }
        TransitRole::Transit(tasks) => tasks
            .iter()
            .filter_map(|(task, target)| {
                route((*task).into(), target.gateway, &target_link(target.vni))
            })
            .collect(),
    }
}

/// Returns the neighbour and FDB entries for the other nodes. `vni` overrides the local device's
/// VNI.
fn to_nodes(
    desired: &DesiredState,
    network: &Network,
    families: &BTreeSet<Family>,
    vni: Option<u32>,
) -> Entries {
    let mut entries = Entries::new();
    for (node, peer) in &desired.nodes {
        let mac = node_mac(*node);
        for family in families {
            entries.insert(Key::Neighbour(node_hop(*node, *family)), Value::Mac(mac));
        }
        entries.insert(Key::Forwarding(mac), Value::Vtep(vtep(network, *node, peer.vtep), vni));
    }
    entries
}

/// Returns the routes to the tasks on other nodes.
fn to_tasks(
    desired: &DesiredState,
    network: &Network,
    families: &BTreeSet<Family>,
    table: u32,
    device: u32,
) -> Entries {
    let known = network.remote.iter().filter(|(task, node)| {
        families.contains(&Family::of(**task)) && desired.nodes.contains_key(node)
    });

    let route = |(task, node): (&IpAddr, &u16)| {
        let family = Family::of(*task);
        (Key::Route(table, *task, family.bits()), Value::Via(node_hop(*node, family), device))
    };
    known.map(route).collect()
}

fn vtep(network: &Network, node: u16, underlay: IpAddr) -> IpAddr {
    if network.encrypted { tunnel_address(node).into() } else { underlay }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;
    use crate::desired::{Peer, Subnet};
    use crate::names::task_link;

    #[test]
    fn a_reused_address_is_routed_to_its_new_holder() {
        let old = Ipv4Addr::new(10, 0, 1, 4);
        let new = Ipv4Addr::new(10, 0, 1, 3);
        let ipv6 = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 4);
        let link = |index, ipv6| Link {
            index,
            up: true,
            mtu: 1450,
            mac: Vec::new(),
            group: 0,
            vxlan: None,
            ipv6,
            is_wireguard: false,
        };
        let links = BTreeMap::from([
            (VXLAN.to_owned(), link(2, None)),
            (task_link(old), link(3, Some(ipv6))),
            (task_link(new), link(4, Some(ipv6))),
        ]);
        let subnet = |range: &str, gateway: &str| Subnet {
            range: range.parse().expect("a subnet"),
            gateway: gateway.parse().expect("an address"),
        };
        let network = Network {
            vni: 4097,
            subnets: vec![subnet("10.0.1.0/24", "10.0.1.1"), subnet("fd00::/64", "fd00::1")],
            mtu: 1450,
            tcp_mtu: None,
            encrypted: false,
            local: BTreeSet::from([IpAddr::V4(new), IpAddr::V6(ipv6)]),
            transit: Default::default(),
            avoided: Default::default(),
            contested: Default::default(),
            remote: BTreeMap::from([(IpAddr::V4(old), 2)]),
            services: BTreeMap::new(),
        };
        let vtep = |last: u8| IpAddr::from([192, 0, 2, last]);
        let nodes = BTreeMap::from([(2, Peer { vtep: vtep(2) })]);
        let desired = DesiredState {
            node: 1,
            vtep: vtep(1),
            data_port: 4789,
            nodes,
            networks: BTreeMap::new(),
            mesh: None,
            tunnel: None,
            checks_ingress_sources: false,
        };
        let entries = in_network(&desired, &network, &links, &[]);
        assert_eq!(entries[&Key::Route(MAIN, ipv6.into(), 128)], Value::Link(4));
        assert_eq!(
            entries[&Key::Route(MAIN, old.into(), 32)],
            Value::Via(node_hop(2, Family::V4), 2)
        );
    }
}
