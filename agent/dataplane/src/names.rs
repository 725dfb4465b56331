//! Derives the names, MAC addresses and internal IP addresses of kernel objects. Two agents on one
//! host get different names.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::Ipv4Net;

use crate::desired::Family;

/// The VXLAN device of a network, in its namespace.
pub(crate) const VXLAN: &str = "vx0";
/// The end of the uplink in the ingress network's namespace.
pub(crate) const UPLINK: &str = "up0";
/// The link to the transit network, in the namespace of a network with routed tasks.
pub(crate) const TRANSIT_LINK: &str = "proxy0";
/// The VNI of the plain transit network while it shares the tunnel with the other. It is never
/// allocated.
pub(crate) const TUNNELLED_TRANSIT_VNI: u32 = 0;
/// Device groups. Rules match on the group, because comparing a number is faster than comparing a
/// name.
pub(crate) const VXLAN_GROUP: u32 = 1;
pub(crate) const UPLINK_GROUP: u32 = 2;
pub(crate) const TRANSIT_GROUP: u32 = 3;
/// Consecutive, so that one range matches both. The unusual value avoids the groups of other
/// software on the host.
pub(crate) const HOST_UPLINK_GROUP: u32 = 0x7377_6d01;
pub(crate) const MESH_GROUP: u32 = HOST_UPLINK_GROUP + 1;
/// The bit of the packet mark that selects [`Prefix::mesh_table`].
pub(crate) const TO_TASK_MARK: u32 = 0x0800_0000;
/// The bits of the connection mark for a client and a server that have an address of the ingress
/// subnet and are no tasks.
pub(crate) const FOREIGN_CLIENT_MARK: u32 = 0x2000_0000;
pub(crate) const FOREIGN_SERVER_MARK: u32 = 0x4000_0000;
/// Together with the acknowledgement number 0, this TCP window identifies the segments that
/// `connections` injects. A packet mark would also change their route.
pub(crate) const INJECTED_WINDOW: u16 = 2377;
/// The tunnel device. It is not `wg0`, because kernels before 6.15 reject a name that also exists
/// in the host namespace.
pub(crate) const TUNNEL: &str = "sealed0";
/// MAC of every task's router, the same on all nodes so that a neighbour entry never goes stale.
pub(crate) const ROUTER_MAC: [u8; 6] = [0x02, 0xfd, 0, 0, 0, 1];

/// The prefix of all names of one agent: `sw` and six hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Prefix(u32);

impl Prefix {
    /// Derives the prefix from a string that identifies the agent, such as its state directory.
    #[must_use]
    pub fn of(identity: &str) -> Self {
        Self(hash(identity) & 0x00ff_ffff)
    }

    /// Name of the namespace of a network.
    pub(crate) fn namespace(self, network: &str) -> String {
        format!("{self}-{}", network.get(..12).unwrap_or(network))
    }

    /// The name of the tunnel's namespace. It cannot collide with a network's, because network ids
    /// are longer than `tunnel`.
    pub(crate) fn tunnel(self) -> String {
        format!("{self}-tunnel")
    }

    /// Name of the host's end of the uplink.
    pub(crate) fn uplink(self) -> String {
        format!("{self}up")
    }

    pub(crate) fn mesh_device(self) -> String {
        format!("{self}in")
    }

    /// The number of the host's routing table that leads to the ingress tasks.
    #[must_use]
    pub fn mesh_table(self) -> u32 {
        0x7300_0000 | self.0
    }

    /// The name of the host's nftables table that confines containers. The table of the routing
    /// mesh is named after the prefix alone.
    pub(crate) fn isolation_table(self) -> String {
        format!("{self}-isolation")
    }

    /// The name of the agent's chain in iptables.
    pub(crate) fn forward_chain(self) -> String {
        format!("{self}-forward")
    }

    /// Returns whether the device is the uplink of any agent.
    pub(crate) fn is_uplink(device: &str) -> bool {
        let digits = device.strip_prefix("sw").and_then(|rest| rest.strip_suffix("up"));
        digits.is_some_and(|digits| {
            digits.len() == 6 && digits.bytes().all(|b| b.is_ascii_hexdigit())
        })
    }

    /// The name of a container's veth end until dockerd renames it. It has at most 15 bytes.
    pub(crate) fn container_link(self, endpoint: &str) -> String {
        format!("{self}{:07x}", hash(endpoint) & 0x0fff_ffff)
    }

    /// Returns the addresses of the uplink's two ends, the host's first.
    ///
    /// IPv4 uses the top quarter of 169.254.0.0/16: nodes use the lower half, and clouds use
    /// 169.254.169.254. IPv6 uses unique local addresses, because link-local ones are not routable.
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

/// The prefix length of the uplink's subnet.
pub(crate) fn uplink_bits(family: Family) -> u8 {
    family.bits() - 2
}

/// The base of the IPv6 range in [`uplinks`].
const UPLINKS_IPV6: u128 = 0xfd_fe73_7772 << 88;

/// The base of the IPv6 addresses in [`node_address`].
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

/// The inverse of [`task_link`].
pub(crate) fn task_of(link: &str) -> Option<Ipv4Addr> {
    let digits = link.strip_prefix('t').filter(|digits| digits.len() == 8)?;
    u32::from_str_radix(digits, 16).ok().map(Ipv4Addr::from)
}

/// MAC of a node's VXLAN devices.
pub(crate) fn node_mac(node: u16) -> [u8; 6] {
    let [high, low] = node.to_be_bytes();
    [0x02, 0xfe, 0, 0, high, low]
}

/// The next hop for a node: an address in 169.254.0.0/17, or the IPv6 link-local address that
/// derives from [`node_mac`].
pub(crate) fn node_hop(node: u16, family: Family) -> IpAddr {
    match family {
        Family::V4 => tunnel_address(node).into(),
        Family::V6 => Ipv6Addr::new(0xfe80, 0, 0, 0, 0x00fe, 0x00ff, 0xfe00, node).into(),
    }
}

pub(crate) fn mesh_mac(node: u16) -> [u8; 6] {
    let [high, low] = node.to_be_bytes();
    [0x02, 0xff, 0, 0, high, low]
}

/// The next hop for a node's mesh device. It never appears in a packet. IPv4 uses the benchmarking
/// range (RFC 2544).
pub(crate) fn mesh_hop(node: u16, family: Family) -> IpAddr {
    match family {
        Family::V4 => Ipv4Addr::from(0xc612_0000 | u32::from(node & 0x7fff)).into(),
        Family::V6 => Ipv6Addr::new(0xfe80, 0, 0, 0, 0x00ff, 0x00ff, 0xfe00, node).into(),
    }
}

/// The source address of a node's ingress namespace towards other nodes.
pub(crate) fn node_address(node: u16, family: Family) -> IpAddr {
    match family {
        Family::V4 => tunnel_address(node).into(),
        Family::V6 => Ipv6Addr::from(NODES_IPV6 | u128::from(node)).into(),
    }
}

/// The addresses of the nodes on a transit network. The range follows that of [`mesh_hop`], and no
/// host or container sees it.
pub(crate) const TRANSIT_RANGE: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(198, 18, 128, 0), 17);

pub(crate) fn transit_address(node: u16) -> Ipv4Addr {
    Ipv4Addr::from(u32::from(TRANSIT_RANGE.network()) | u32::from(node & 0x7fff))
}

/// Name of the link to a network, in the namespace of a transit network.
pub(crate) fn target_link(vni: u32) -> String {
    format!("net{vni}")
}

/// The prefix length of the addresses inside the tunnel.
pub(crate) const TUNNEL_BITS: u8 = 17;

/// A node's address inside the tunnel. No other namespace sees it, so it can equal the node's next
/// hop.
pub(crate) fn tunnel_address(node: u16) -> Ipv4Addr {
    Ipv4Addr::from(0xa9fe_0000 | u32::from(node & 0x7fff))
}

/// Derives a task's default MAC address in the same way as Docker.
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
        let one = Prefix::of("/a");
        let two = Prefix::of("/b");
        assert_ne!(one.uplink(), two.uplink());
        for family in [Family::V4, Family::V6] {
            assert_ne!(one.uplink_addresses(family), two.uplink_addresses(family));
        }
        assert_ne!(one.namespace("n"), two.namespace("n"));
        assert!(one.container_link("e").len() <= 15);
        for family in [Family::V4, Family::V6] {
            let range: ipnet::IpNet = uplinks(family).parse().expect("a range");
            assert!(
                [one, two].iter().all(|prefix| range.contains(&prefix.uplink_addresses(family).0))
            );
        }
    }

    #[test]
    fn a_link_name_encodes_the_task_address() {
        let address = Ipv4Addr::new(10, 0, 1, 5);
        assert_eq!(task_of(&task_link(address)), Some(address));
        assert_eq!(task_of(VXLAN), None);
    }
}
