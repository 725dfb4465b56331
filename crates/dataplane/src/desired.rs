//! What the networks of this node shall be.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

use crate::tunnel::PrivateKey;

/// Everything that this node's kernel shall hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DesiredState {
    /// This node's index in the cluster: 1 to 32767, unlike any other node's.
    pub node: u16,
    /// The address other nodes send this node's VXLAN packets to.
    pub vtep: IpAddr,
    /// UDP port of the VXLAN packets, 4789 unless the cluster says otherwise.
    pub data_port: u16,
    /// The other nodes, by index. Their addresses are of the same kind as [`Desired::vtep`].
    pub nodes: BTreeMap<u16, Peer>,
    /// The networks this node carries, by id.
    pub networks: BTreeMap<String, Network>,
    /// The routing mesh, on nodes that carry an ingress network.
    pub mesh: Option<Mesh>,
    /// The sealed way to the other nodes, on nodes that carry an encrypted network.
    pub tunnel: Option<TunnelConfig>,
}

/// The sealed way to other nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TunnelConfig {
    /// This node's key.
    pub key: PrivateKey,
    /// UDP port that sealed packets come to, at [`Desired::vtep`].
    pub port: u16,
    /// Bytes of the largest packet before it is sealed.
    pub mtu: u32,
    /// The nodes that are let in, by index. Nothing goes to any other.
    pub peers: BTreeMap<u16, TunnelPeer>,
}

/// Another node's end of the sealed way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct TunnelPeer {
    /// Its public key.
    pub public_key: [u8; 32],
    /// Where it takes sealed packets.
    pub endpoint: SocketAddr,
}

/// Another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Peer {
    /// Where its VXLAN packets go.
    pub vtep: IpAddr,
}

/// One network on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Network {
    /// VXLAN network id, below 2^24.
    pub vni: u32,
    /// The addresses of the network: one subnet of IPv4 at least.
    pub subnets: Vec<Subnet>,
    /// Bytes of the largest packet.
    pub mtu: u32,
    /// Its packets between nodes take the tunnel, or are lost.
    pub encrypted: bool,
    /// Addresses of the tasks on this node.
    pub local: BTreeSet<IpAddr>,
    /// Addresses of the tasks on other nodes, with the index of their node.
    pub remote: BTreeMap<IpAddr, u16>,
    /// For each virtual address, the tasks that answer for it, by their addresses of the same kind.
    pub services: BTreeMap<IpAddr, BTreeSet<IpAddr>>,
}

impl Network {
    /// The subnet that an address is of.
    #[must_use]
    pub fn subnet_of(&self, address: IpAddr) -> Option<&Subnet> {
        self.subnets.iter().find(|subnet| subnet.range.contains(&address))
    }

    /// The subnets of one kind.
    pub(crate) fn subnets(&self, family: Family) -> impl Iterator<Item = &Subnet> {
        self.subnets.iter().filter(move |subnet| Family::of(subnet.gateway) == family)
    }

    /// The kinds of addresses that its tasks have.
    pub(crate) fn families(&self) -> impl Iterator<Item = Family> {
        [Family::V4, Family::V6].into_iter().filter(|family| self.subnets(*family).next().is_some())
    }

    /// Whether its tasks have addresses of IPv6.
    pub(crate) fn has_ipv6(&self) -> bool {
        self.subnets(Family::V6).next().is_some()
    }

    /// Whether an address is one that a task had and has no more.
    pub(crate) fn is_unassigned(&self, address: IpAddr) -> bool {
        let is_held = self.local.contains(&address) || self.remote.contains_key(&address);
        !is_held && self.subnet_of(address).is_some_and(|subnet| subnet.gateway != address)
    }
}

/// The ports that every node opens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mesh {
    /// Id of the ingress network, one of [`Desired::networks`].
    pub network: String,
    /// The published ports.
    pub ports: BTreeMap<(Protocol, u16), PublishedPort>,
    /// What tasks are to see clients as, an address of this host; `None` is as they are.
    pub snat_address: Option<IpAddr>,
}

impl Mesh {
    /// The same ports with no other tasks than these behind them.
    pub(crate) fn with_backends_in(&self, tasks: &BTreeSet<IpAddr>) -> Self {
        let mut mesh = self.clone();
        for published in mesh.ports.values_mut() {
            published.backends.retain(|task| tasks.contains(task));
        }
        mesh
    }
}

/// What stands behind a published port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishedPort {
    /// Port of the tasks.
    pub target: u16,
    /// Ingress addresses of the tasks, on whichever node.
    pub backends: BTreeSet<IpAddr>,
}

/// A transport protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

impl Protocol {
    /// Its number in the head of a packet.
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

/// Addresses of a network, and who routes there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Subnet {
    /// The addresses.
    pub range: IpNet,
    /// The one that every node answers for: router, and with IPv4 server of names.
    pub gateway: IpAddr,
}

/// A kind of addresses. Shown as nftables has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Family {
    V4,
    V6,
}

impl Family {
    /// The kind of an address.
    pub(crate) fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    /// Bits of an address.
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
