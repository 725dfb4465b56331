//! The names and addresses an agent uses on its host, so that two agents never use the same.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::desired::Family;

/// The VXLAN device of a network, in its namespace.
pub(crate) const VXLAN: &str = "vx0";
/// The end of the uplink in the ingress network's namespace.
pub(crate) const UPLINK: &str = "up0";
/// The groups that the two are in, by which rules know them: a number is compared faster than a name, for every packet.
pub(crate) const VXLAN_GROUP: u32 = 1;
pub(crate) const UPLINK_GROUP: u32 = 2;
/// The groups of the host's end of the uplink and of its entry, side by side. Others have groups on the host, too.
pub(crate) const HOST_UPLINK_GROUP: u32 = 0x7377_6d01;
pub(crate) const MESH_GROUP: u32 = HOST_UPLINK_GROUP + 1;
/// The tunnel's device, in its namespace. Kernels before 6.15 refuse a name that the host itself has, and `wg0` many have.
pub(crate) const TUNNEL: &str = "sealed0";
/// MAC of every task's router, the same on all nodes so that a neighbour entry never goes stale.
pub(crate) const ROUTER_MAC: [u8; 6] = [0x02, 0xfd, 0, 0, 0, 1];

/// What all names of one agent begin with: `sw` and six hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Prefix(u32);

impl Prefix {
    /// The prefix of the agent that is known by `identity`, such as its state folder.
    #[must_use]
    pub fn of(identity: &str) -> Self {
        Self(hash(identity) & 0x00ff_ffff)
    }

    /// Name of the namespace of a network.
    pub(crate) fn namespace(self, network: &str) -> String {
        format!("{self}-{}", network.get(..12).unwrap_or(network))
    }

    /// Name of the namespace of the tunnel. Ids of networks are longer than its end.
    pub(crate) fn tunnel(self) -> String {
        format!("{self}-tunnel")
    }

    /// Name of the host's end of the uplink.
    pub(crate) fn uplink(self) -> String {
        format!("{self}up")
    }

    /// Name of the host's entry, by which it reaches the tasks of the ingress network on other nodes.
    pub(crate) fn mesh_device(self) -> String {
        format!("{self}in")
    }

    /// Whether a device is the uplink of some agent.
    pub(crate) fn is_uplink(device: &str) -> bool {
        let digits = device.strip_prefix("sw").and_then(|rest| rest.strip_suffix("up"));
        digits.is_some_and(|digits| digits.len() == 6 && digits.bytes().all(|b| b.is_ascii_hexdigit()))
    }

    /// Name of the end of a link that a container gets, until the engine renames it. 15 bytes at most.
    pub(crate) fn container_link(self, endpoint: &str) -> String {
        format!("{self}{:07x}", hash(endpoint) & 0x0fff_ffff)
    }

    /// The two ends of the uplink, host's first, in a subnet of [`UPLINK_BITS`]. With IPv4 that is one of the upper quarter of
    /// 169.254.0.0/16: the addresses of nodes are in the lower half, and clouds use 169.254.169.254. With IPv6 it is one of
    /// local addresses of our own, since those of a link alone do for no way.
    pub(crate) fn uplink_addresses(self, family: Family) -> (IpAddr, IpAddr) {
        match family {
            Family::V4 => {
                let base = 0xa9fe_c000 | ((self.0 & 0xfff) << 2);
                (Ipv4Addr::from(base + 1).into(), Ipv4Addr::from(base + 2).into())
            }
            Family::V6 => {
                let base = UPLINKS_IPV6 | u128::from(self.0) << 64;
                (Ipv6Addr::from(base + 1).into(), Ipv6Addr::from(base + 2).into())
            }
        }
    }
}

impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sw{:06x}", self.0)
    }
}

/// Leading bits of the addresses of an uplink.
pub(crate) fn uplink_bits(family: Family) -> u8 {
    family.bits() - 2
}

/// Where the addresses of uplinks are with IPv6: [`uplinks`]. They never leave their host.
const UPLINKS_IPV6: u128 = 0xfd_fe73_7772 << 88;

/// Where the addresses of nodes are with IPv6: beside those.
const NODES_IPV6: u128 = 0xfd_fe73_7773 << 88;

/// The range that the addresses of all uplinks are in.
pub(crate) fn uplinks(family: Family) -> &'static str {
    match family {
        Family::V4 => "169.254.192.0/18",
        Family::V6 => "fdfe:7377:7200::/40",
    }
}

/// Name of a task's link in the namespace of its network.
pub(crate) fn task_link(address: Ipv4Addr) -> String {
    format!("t{:08x}", u32::from(address))
}

/// The address of the task whose link has this name, if a task's link it is.
pub(crate) fn task_of(link: &str) -> Option<Ipv4Addr> {
    let digits = link.strip_prefix('t').filter(|digits| digits.len() == 8)?;
    u32::from_str_radix(digits, 16).ok().map(Ipv4Addr::from)
}

/// MAC of a node's VXLAN devices.
pub(crate) fn node_mac(node: u16) -> [u8; 6] {
    let [high, low] = node.to_be_bytes();
    [0x02, 0xfe, 0, 0, high, low]
}

/// The next hop that stands for a node: with IPv4 in the lower half of 169.254.0.0/16, with IPv6 the address of the link that its
/// VXLAN devices have by their MAC.
pub(crate) fn node_hop(node: u16, family: Family) -> IpAddr {
    match family {
        Family::V4 => tunnel_address(node).into(),
        Family::V6 => Ipv6Addr::new(0xfe80, 0, 0, 0, 0x00fe, 0x00ff, 0xfe00, node).into(),
    }
}

/// MAC of a node's entry.
pub(crate) fn mesh_mac(node: u16) -> [u8; 6] {
    let [high, low] = node.to_be_bytes();
    [0x02, 0xff, 0, 0, high, low]
}

/// The next hop that stands for a node's entry. No packet has such an address: with IPv4 it is of a range that is kept for
/// benchmarks (RFC 2544), with IPv6 it is made as [`node_hop`].
pub(crate) fn mesh_hop(node: u16, family: Family) -> IpAddr {
    match family {
        Family::V4 => Ipv4Addr::from(0xc612_0000 | u32::from(node & 0x7fff)).into(),
        Family::V6 => Ipv6Addr::new(0xfe80, 0, 0, 0, 0x00ff, 0x00ff, 0xfe00, node).into(),
    }
}

/// The address that a node's namespace of the ingress network has on those of others.
pub(crate) fn node_address(node: u16, family: Family) -> IpAddr {
    match family {
        Family::V4 => tunnel_address(node).into(),
        Family::V6 => Ipv6Addr::from(NODES_IPV6 | u128::from(node)).into(),
    }
}

/// Leading bits of the addresses in tunnels.
pub(crate) const TUNNEL_BITS: u8 = 17;

/// The address of a node in the tunnels of encrypted networks. No other namespace sees it, so it is that of the hop.
pub(crate) fn tunnel_address(node: u16) -> Ipv4Addr {
    Ipv4Addr::from(0xa9fe_0000 | u32::from(node & 0x7fff))
}

/// MAC of a task whose engine does not choose one, as Docker derives it.
#[must_use]
pub fn task_mac(address: Ipv4Addr) -> [u8; 6] {
    let [a, b, c, d] = address.octets();
    [0x02, 0x42, a, b, c, d]
}

/// FNV-1a: names need no secrecy, but must be the same after a restart and in every version.
fn hash(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_fit_the_kernel_and_differ_between_agents() {
        let (one, two) = (Prefix::of("/a"), Prefix::of("/b"));
        assert_ne!(one.uplink(), two.uplink());
        for family in [Family::V4, Family::V6] {
            assert_ne!(one.uplink_addresses(family), two.uplink_addresses(family));
        }
        assert_ne!(one.namespace("n"), two.namespace("n"));
        assert!(one.container_link("e").len() <= 15);
        for family in [Family::V4, Family::V6] {
            let range: ipnet::IpNet = uplinks(family).parse().expect("a range");
            assert!([one, two].iter().all(|prefix| range.contains(&prefix.uplink_addresses(family).0)));
        }
    }

    #[test]
    fn a_link_tells_its_task() {
        let address = Ipv4Addr::new(10, 0, 1, 5);
        assert_eq!(task_of(&task_link(address)), Some(address));
        assert_eq!(task_of(VXLAN), None);
    }
}
