//! Derives the MTUs of the networks and of the tunnel from that of the underlay.

use std::net::IpAddr;
use swarm_protocol::NodeNetwork;

/// VXLAN overhead: the IPv4, UDP, VXLAN and Ethernet headers.
const VXLAN_BYTES: u32 = 50;
/// The extra length of an IPv6 header.
const IPV6_BYTES: u32 = 20;
const TUNNEL_BYTES: u32 = swarm_dataplane::TUNNEL_BYTES as u32;
/// The minimum MTU of IPv4.
const MTU_MIN: u32 = 68;
/// The kernel disables IPv6 on devices with a smaller MTU.
const MTU_MIN_IPV6: u32 = 1280;

#[derive(Debug, Clone, Copy)]
pub(super) struct MtuLimits {
    pub(super) vtep: IpAddr,
    pub(super) interface_mtu: u32,
    /// The lowest MTU that was measured towards another node.
    pub(super) path_mtu: Option<u16>,
    pub(super) encrypts_all: bool,
}

impl MtuLimits {
    /// Returns the MTU of the devices, and that of TCP if it is below the network's own.
    ///
    /// The path and the cluster's encryption change under running tasks, so they never make a
    /// network unavailable.
    pub(super) fn of_network(self, network: &NodeNetwork) -> Result<(u32, Option<u32>), String> {
        let underlay_mtu = network.mtu.unwrap_or(self.interface_mtu);
        let own = self.subtract_overhead(underlay_mtu, network.encrypted);
        let floor = if network.subnets.iter().any(|subnet| subnet.gateway.is_ipv6()) {
            MTU_MIN_IPV6
        } else {
            MTU_MIN
        };
        if own < floor {
            return Err(format!(
                "network {} has an MTU of {own} bytes on this node, and IPv6 needs {MTU_MIN_IPV6}",
                network.name
            ));
        }

        let limit = self.between_hosts(underlay_mtu, network.encrypted);
        let tcp_mtu = if limit < own { Some(limit) } else { None };
        Ok((limit.max(floor), tcp_mtu))
    }

    pub(super) fn of_transit(self, is_encrypted: bool) -> u32 {
        self.between_hosts(self.interface_mtu, is_encrypted)
    }

    /// Ignores the path, which is measured through the tunnel.
    pub(super) fn of_tunnel(self) -> u32 {
        self.interface_mtu.saturating_sub(TUNNEL_BYTES).max(MTU_MIN + VXLAN_BYTES)
    }

    fn between_hosts(self, underlay_mtu: u32, is_encrypted: bool) -> u32 {
        let narrowest = underlay_mtu.min(self.path_mtu.map_or(u32::MAX, u32::from));
        self.subtract_overhead(narrowest, is_encrypted || self.encrypts_all)
    }

    fn subtract_overhead(self, underlay_mtu: u32, is_encrypted: bool) -> u32 {
        // Addresses inside the tunnel are IPv4. The tunnel's own overhead always assumes IPv6.
        let overhead = match (is_encrypted, self.vtep) {
            (true, _) => VXLAN_BYTES + TUNNEL_BYTES,
            (false, IpAddr::V4(_)) => VXLAN_BYTES,
            (false, IpAddr::V6(_)) => VXLAN_BYTES + IPV6_BYTES,
        };
        underlay_mtu.saturating_sub(overhead).max(MTU_MIN)
    }
}
