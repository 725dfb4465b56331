//! The VXLAN devices of a node.
//!
//! Each network has one, in its namespace. The host has one more, the entry: by it what comes in at a published port goes straight
//! to the ingress network's namespace on another node, and the answers come straight back. No namespace is passed in between. The
//! entries of all nodes have one number, so forwarding entries between them and the ingress network name the other's.

use std::net::IpAddr;

use netlink_packet_route::link::LinkAttribute;
use rtnetlink::LinkVxlan;

use crate::desired::{DesiredState, Network};
use crate::error::Error;
use crate::kernel::{Kernel, Link, Vxlan};
use crate::names::{MESH_GROUP, Prefix, VXLAN, VXLAN_GROUP, mesh_mac, node_mac, tunnel_address};
use crate::netns::Netns;
use crate::report::Report;

/// VXLAN network id of the entries. No network has it.
pub const MESH_VNI: u32 = (1 << 24) - 1;

/// A VXLAN device as it should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Device {
    pub(crate) name: String,
    /// What it is made with; other values make another device.
    pub(crate) vxlan: Vxlan,
    pub(crate) mac: [u8; 6],
    group: u32,
    /// Bytes of the largest packet.
    pub(crate) mtu: u32,
}

impl Device {
    /// The device of a network, for its namespace.
    pub(crate) fn of_network(desired: &DesiredState, network: &Network) -> Self {
        let vxlan = Vxlan { vni: network.vni, port: desired.data_port, local: Some(local(desired, network)) };
        Self { name: VXLAN.to_owned(), vxlan, mac: node_mac(desired.node), group: VXLAN_GROUP, mtu: network.mtu }
    }

    /// The host's entry to the ingress network.
    pub(crate) fn mesh_device(prefix: Prefix, desired: &DesiredState, ingress: &Network) -> Self {
        let vxlan = Vxlan { vni: MESH_VNI, port: desired.data_port, local: Some(local(desired, ingress)) };
        Self { name: prefix.mesh_device(), vxlan, mac: mesh_mac(desired.node), group: MESH_GROUP, mtu: ingress.mtu }
    }

    /// Brings the device of the calling thread's namespace up to this, or takes it away if it has to be another. Whether it has to
    /// be made is returned.
    pub(crate) async fn prepare(&self, kernel: &Kernel, link: Option<&Link>, report: &mut Report) -> Result<bool, Error> {
        let Some(link) = link else { return Ok(true) };
        if link.vxlan != Some(self.vxlan) || link.mac != self.mac {
            kernel.delete_link(link.index).await?;
            report.removed += 1;
            return Ok(true);
        }
        if link.group != self.group {
            kernel.set_group(link.index, self.group).await?;
            report.added += 1;
        }
        if link.mtu != self.mtu {
            kernel.set_mtu(link.index, self.mtu).await?;
            report.added += 1;
        }
        Ok(false)
    }

    /// Makes the device in `namespace` with its UDP socket in the calling thread's: packets between nodes leave by that one's way.
    /// It carries nothing until it is set up.
    pub(crate) fn add(&self, namespace: &Netns) -> Result<(), Error> {
        let Vxlan { vni, port, local } = self.vxlan;
        let device = LinkVxlan::new(&self.name, vni);
        let device = match local {
            Some(IpAddr::V4(local)) => device.local(local),
            Some(IpAddr::V6(local)) => device.local6(local),
            None => device,
        };
        let mut message = device.port(port).learning(false).mtu(self.mtu).setns_by_fd(namespace.fd()).build();
        message.attributes.extend([LinkAttribute::Address(self.mac.to_vec()), LinkAttribute::Group(self.group)]);
        let failed = Error::netlink(format!("make VXLAN {vni} on port {port}"));
        Kernel::with_connection(async |kernel| kernel.handle.link().add(message).execute().await.map_err(failed))
    }
}

/// Where the packets of a network come to this node.
fn local(desired: &DesiredState, network: &Network) -> IpAddr {
    if network.encrypted { tunnel_address(desired.node).into() } else { desired.vtep }
}
