//! The input of the dataplane: a plain description of this node's networks.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ipnet::IpNet;

use crate::private_key::PrivateKey;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DesiredState {
    /// This node's unique data path index, from 1 to 32767.
    pub node: u16,
    /// The local address at which this node receives VXLAN packets. Behind a NAT the other nodes
    /// send to another one.
    pub vtep: IpAddr,
    /// The UDP port of VXLAN.
    pub data_port: u16,
    /// The other nodes, by index. Their addresses are in the same family as `vtep`.
    pub nodes: BTreeMap<u16, Peer>,
    /// Keyed by network id.
    pub networks: BTreeMap<String, Network>,
    /// Set if the node has an ingress network.
    pub mesh: Option<Mesh>,
    /// Set if the node has an encrypted network.
    pub tunnel: Option<TunnelConfig>,
    /// Drops the packets that a task sends to the ingress network with another address. The
    /// [`TaskFilter`](crate::TaskFilter) relies on it.
    pub checks_ingress_sources: bool,
}

/// The WireGuard tunnel for encrypted networks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TunnelConfig {
    pub key: PrivateKey,
    /// The UDP port to listen on.
    pub port: u16,
    /// The MTU inside the tunnel.
    pub mtu: u32,
    /// Keyed by node index. The tunnel exchanges packets with no other node.
    pub peers: BTreeMap<u16, TunnelPeer>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct TunnelPeer {
    pub public_key: [u8; 32],
    /// The source of the peer's authenticated packets replaces it.
    pub endpoint: SocketAddr,
    /// `endpoint` is probably private, so a restarted agent keeps the one that the kernel has
    /// learned.
    pub is_behind_nat: bool,
    /// Holds this node's NAT open for the peer.
    pub needs_keepalive: bool,
}

impl TunnelPeer {
    /// Linux forgets a UDP flow after 30 s at the earliest.
    pub(crate) fn keepalive_seconds(&self) -> Option<u16> {
        self.needs_keepalive.then_some(25)
    }
}

/// Another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Peer {
    pub vtep: IpAddr,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Network {
    /// VXLAN network id, below 2^24.
    pub vni: u32,
    /// Contains at least one IPv4 subnet.
    pub subnets: Vec<Subnet>,
    pub mtu: u32,
    /// The largest TCP packet that reaches all nodes. Set if running containers may have a higher
    /// MTU than that.
    pub tcp_mtu: Option<u32>,
    /// Packets between nodes use the tunnel or are dropped.
    pub encrypted: bool,
    /// Addresses of the tasks on this node.
    pub local: BTreeSet<IpAddr>,
    /// Addresses of the tasks on other nodes, with the index of their node.
    pub remote: BTreeMap<IpAddr, u16>,
    /// Maps each VIP to its backends in the same address family.
    pub services: BTreeMap<IpAddr, BTreeSet<IpAddr>>,
    /// Set by [`DesiredState::add_transit`].
    pub transit: TransitRole,
    /// The tasks that lose their balanced UDP flows, and the connections that never got a reply.
    /// The next packet passes the load balancer again. Set by [`DesiredState::avoid`].
    pub avoided: BTreeSet<IpAddr>,
    /// The addresses of tasks that a container on a lost node may still use. Only their new owners
    /// may send from them.
    pub contested: BTreeSet<IpAddr>,
}

/// The part that a network has in the paths of the reverse proxy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum TransitRole {
    #[default]
    None,
    /// The network has routed tasks on this node, and a link to the transit network with this id.
    Target(&'static str),
    /// The network is a transit network, and leads to these tasks on this node.
    Transit(BTreeMap<Ipv4Addr, TransitTarget>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransitTarget {
    /// The VNI of the task's network.
    pub(crate) vni: u32,
    pub(crate) gateway: IpAddr,
    pub(crate) ports: BTreeSet<u16>,
}

impl Network {
    #[must_use]
    pub fn subnet_of(&self, address: IpAddr) -> Option<&Subnet> {
        self.subnets.iter().find(|subnet| subnet.range.contains(&address))
    }

    pub(crate) fn subnets(&self, family: Family) -> impl Iterator<Item = &Subnet> {
        self.subnets.iter().filter(move |subnet| Family::of(subnet.gateway) == family)
    }

    pub(crate) fn families(&self) -> impl Iterator<Item = Family> {
        [Family::V4, Family::V6].into_iter().filter(|family| self.subnets(*family).next().is_some())
    }

    pub(crate) fn has_ipv6(&self) -> bool {
        self.subnets(Family::V6).next().is_some()
    }

    /// Returns whether the address is in the network but belongs to neither a task nor a gateway.
    pub(crate) fn is_unassigned(&self, address: IpAddr) -> bool {
        let is_held = self.local.contains(&address) || self.remote.contains_key(&address);
        !is_held && self.subnet_of(address).is_some_and(|subnet| subnet.gateway != address)
    }
}

/// The routing mesh: the ports that this node publishes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mesh {
    /// The id of the ingress network, a key of [`DesiredState::networks`].
    pub network: String,
    pub ports: BTreeMap<(Protocol, u16), PublishedPort>,
    /// A host address that replaces the clients' source address. `None` preserves the source
    /// address.
    pub snat_address: Option<IpAddr>,
}

impl Mesh {
    pub(crate) fn filter_backends(&self, is_kept: impl Fn(&IpAddr) -> bool) -> Self {
        let mut mesh = self.clone();
        for published in mesh.ports.values_mut() {
            published.backends.retain(&is_kept);
        }
        mesh
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishedPort {
    /// The port on which the tasks listen.
    pub target: u16,
    /// The ingress addresses of the tasks on all nodes.
    pub backends: BTreeSet<IpAddr>,
    /// Publishes the port without a reservation, so that dockerd can hold it too. Its rules apply
    /// only while `backends` is empty.
    pub overrides_docker: bool,
}

impl PublishedPort {
    #[must_use]
    pub fn new(target: u16, backends: BTreeSet<IpAddr>) -> Self {
        Self { target, backends, overrides_docker: false }
    }
}

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub enum Protocol {
    Tcp,
    Udp,
    Sctp,
}

impl Protocol {
    /// The IP protocol number.
    pub(crate) fn number(self) -> u8 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
            Self::Sctp => 132,
        }
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Subnet {
    pub range: IpNet,
    /// The router's address, which is the same on every node. An IPv4 gateway also serves DNS.
    pub gateway: IpAddr,
}

/// An address family. It displays as in nftables.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub(crate) enum Family {
    V4,
    V6,
}

impl Family {
    pub(crate) fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    pub(crate) fn bits(self) -> u8 {
        match self {
            Self::V4 => 32,
            Self::V6 => 128,
        }
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::V4 => "ip",
            Self::V6 => "ip6",
        })
    }
}
