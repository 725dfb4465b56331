//! Lets the tasks of an IPv6-only host reach the outside through bridges of the engine.
//!
//! The agent creates the bridges. Engines before 27 neither masquerade nor filter IPv6, so the
//! table of `isolation` does both.

use ipnet::IpNet;

use crate::devices::kernel::Kernel;
use crate::devices::netns::Netns;
use crate::devices::routes::{Value, observe_main_routes};
use crate::error::Error;
use crate::netfilter::load_balancer::block;

/// Covers the subnets of all bridges.
const RANGE: &str = "fdfe:7377:7400::/63";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EgressBridge {
    /// The name of the engine's network.
    pub network: &'static str,
    pub device: &'static str,
    pub subnet: &'static str,
}

impl EgressBridge {
    /// The engine adds it to a container whose networks have no gateway.
    pub const GATEWAY: Self = Self {
        network: "docker_gwbridge",
        device: "docker_gwbridge",
        subnet: "fdfe:7377:7400::/64",
    };
    /// Replaces the default bridge for tasks without a network. On the other bridge their hostnames
    /// would hide the names of services.
    pub const DEFAULT: Self =
        Self { network: "swarm-ipv6", device: "br-737700000006", subnet: "fdfe:7377:7400:1::/64" };
}

/// How the containers of this host get outside.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostEgress {
    /// The host has a default route for IPv6, and none for IPv4.
    pub is_ipv6_only: bool,
    /// The host is IPv6-only, and has a gateway bridge without IPv6.
    pub has_ipv4_gateway_bridge: bool,
    has_ipv6_bridge: bool,
}

impl HostEgress {
    /// Blocks, and uses the calling thread's namespace.
    pub fn observe() -> Result<Self, Error> {
        let observe = async |kernel: &Kernel| {
            let routes = observe_main_routes(kernel).await?;
            let defaults = routes.iter().filter(|route| {
                route.destination.prefix_len() == 0 && route.value != Value::Unreachable
            });
            let has_default = |is_ipv4| {
                defaults.clone().any(|route| route.destination.addr().is_ipv4() == is_ipv4)
            };
            let is_ipv6_only = has_default(false) && !has_default(true);

            let has_ipv6 = |index| {
                let is_routable =
                    |to: IpNet| matches!(to, IpNet::V6(to) if !to.addr().is_unicast_link_local());
                routes.iter().any(|route| {
                    route.value == Value::Link(index) && is_routable(route.destination)
                })
            };
            let has_ipv4_gateway_bridge = if is_ipv6_only {
                let links = kernel.links().await?;
                links.get(EgressBridge::GATEWAY.device).is_some_and(|link| !has_ipv6(link.index))
            } else {
                false
            };

            let range: IpNet = RANGE.parse().expect("the constant is a subnet");
            let has_ipv6_bridge = routes.iter().any(|route| range.contains(&route.destination));
            Ok(Self { is_ipv6_only, has_ipv4_gateway_bridge, has_ipv6_bridge })
        };

        Netns::run_in_current(|| Kernel::with_connection(observe))
    }

    /// The rules precede the first bridge, and stay if the host gains IPv4.
    pub(super) fn needs_rules(self) -> bool {
        self.is_ipv6_only || self.has_ipv6_bridge
    }
}

pub(super) fn add_chains(table: &mut String) {
    let masquerade =
        format!("ip6 saddr {RANGE} ip6 daddr != {RANGE} ip6 daddr != ff00::/8 masquerade");
    block(
        table,
        "chain egress_source",
        &["type nat hook postrouting priority srcnat - 5; policy accept;".into(), masquerade],
    );

    let mut rules = vec!["type filter hook forward priority -1; policy accept;".to_owned()];
    // With br_netfilter this also separates the containers of one bridge.
    let closed = |bridge: EgressBridge| {
        format!("oifname \"{}\" ct state new ct status & dnat == 0 drop", bridge.device)
    };
    rules.extend([EgressBridge::GATEWAY, EgressBridge::DEFAULT].map(closed));
    block(table, "chain egress_only", &rules);
}
