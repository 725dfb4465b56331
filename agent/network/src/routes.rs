//! Computes the routes that a container needs besides the connected route of its IPv4 subnet. Does
//! no I/O.
//!
//! A network may have several subnets, and a task has one address per family. All traffic passes
//! through the network's router. For IPv4 the router uses proxy ARP. Proxy NDP would need an entry
//! per link and task, so IPv6 gets explicit routes via the router.

use ipnet::IpNet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use swarm_dataplane::{Network, TaskAddresses};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Route {
    pub(super) destination: IpNet,
    /// `None` for a directly connected route.
    pub(super) next_hop: Option<IpAddr>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ContainerRoutes {
    pub(super) gateway: Ipv4Addr,
    pub(super) gateway_ipv6: Option<Ipv6Addr>,
    /// In the order in which they must be added.
    pub(super) routes: Vec<Route>,
}

impl ContainerRoutes {
    pub(super) fn addresses(&self, ipv4: Ipv4Addr, ipv6: Option<Ipv6Addr>) -> TaskAddresses {
        match (ipv6, self.gateway_ipv6) {
            (Some(address), Some(gateway)) => {
                TaskAddresses { ipv4, ipv6: Some((address, gateway)) }
            }
            _ => TaskAddresses { ipv4, ipv6: None },
        }
    }
}

/// Returns the routes of a container, or as the error the address that is in none of the network's
/// subnets.
pub(super) fn container_routes(
    network: &Network,
    ipv4: Ipv4Addr,
    ipv6: Option<Ipv6Addr>,
) -> Result<ContainerRoutes, IpAddr> {
    let (own, gateway) =
        match network.subnet_of(ipv4.into()).map(|subnet| (subnet.range, subnet.gateway)) {
            Some((own, IpAddr::V4(gateway))) => (own, gateway),
            _ => return Err(ipv4.into()),
        };

    let others = |own: IpNet| {
        network.subnets.iter().map(|subnet| subnet.range).filter(move |range| is_other(own, range))
    };
    let mut routes: Vec<Route> = others(own)
        .map(|destination| Route { destination, next_hop: Some(gateway.into()) })
        .collect();

    let Some(ipv6) = ipv6 else {
        return Ok(ContainerRoutes { gateway, gateway_ipv6: None, routes });
    };
    let (own, gateway_ipv6) =
        match network.subnet_of(ipv6.into()).map(|subnet| (subnet.range, subnet.gateway)) {
            Some((own, IpAddr::V6(gateway))) => (own, gateway),
            _ => return Err(ipv6.into()),
        };

    let router = IpNet::from(IpAddr::from(gateway_ipv6));
    routes.push(Route { destination: router, next_hop: None });

    // The two halves are more specific than the connected route, which would use neighbour
    // discovery for every address.
    let halves =
        own.subnets(own.prefix_len() + 1).into_iter().flatten().filter(|half| *half != router);
    routes.extend(
        halves
            .chain(others(own))
            .map(|destination| Route { destination, next_hop: Some(gateway_ipv6.into()) }),
    );

    Ok(ContainerRoutes { gateway, gateway_ipv6: Some(gateway_ipv6), routes })
}

fn is_other(own: IpNet, range: &IpNet) -> bool {
    *range != own && range.addr().is_ipv4() == own.addr().is_ipv4()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::{BTreeMap, BTreeSet};
    use swarm_dataplane::Subnet;

    fn network(subnets: &[(&str, &str)]) -> Network {
        let subnet = |(range, gateway): &(&str, &str)| Subnet {
            range: range.parse().expect("a subnet"),
            gateway: gateway.parse().expect("an address"),
        };
        Network {
            vni: 4097,
            subnets: subnets.iter().map(subnet).collect(),
            mtu: 1450,
            tcp_mtu: None,
            encrypted: false,
            local: BTreeSet::new(),
            transit: Default::default(),
            avoided: Default::default(),
            contested: Default::default(),
            remote: BTreeMap::new(),
            services: BTreeMap::new(),
        }
    }

    fn text(routes: &ContainerRoutes) -> Vec<String> {
        let text = |route: &Route| {
            route.next_hop.map_or_else(
                || route.destination.to_string(),
                |next_hop| format!("{} via {next_hop}", route.destination),
            )
        };
        routes.routes.iter().map(text).collect()
    }

    #[test]
    fn a_single_ipv4_subnet_needs_no_routes() {
        let found = container_routes(
            &network(&[("10.0.1.0/24", "10.0.1.1")]),
            Ipv4Addr::new(10, 0, 1, 5),
            None,
        )
        .expect("routes");
        assert_eq!(
            found,
            ContainerRoutes {
                gateway: Ipv4Addr::new(10, 0, 1, 1),
                gateway_ipv6: None,
                routes: vec![]
            }
        );
    }

    #[test]
    fn other_subnets_and_ipv6_are_routed_via_the_gateway() {
        let subnets = [
            ("10.0.1.0/24", "10.0.1.1"),
            ("10.0.9.0/24", "10.0.9.9"),
            ("fd00:1::/64", "fd00:1::1"),
            ("fd00:2::/64", "fd00:2::1"),
        ];
        let network = network(&subnets);
        let found = container_routes(
            &network,
            Ipv4Addr::new(10, 0, 9, 5),
            Some("fd00:1::5".parse().expect("an address")),
        )
        .expect("routes");
        let expected = [
            "10.0.1.0/24 via 10.0.9.9",
            "fd00:1::1/128",
            "fd00:1::/65 via fd00:1::1",
            "fd00:1:0:0:8000::/65 via fd00:1::1",
            "fd00:2::/64 via fd00:1::1",
        ];
        assert_eq!(text(&found), expected);
        let foreign = Ipv4Addr::new(10, 0, 2, 5);
        assert_eq!(container_routes(&network, foreign, None), Err(foreign.into()));
    }
}
