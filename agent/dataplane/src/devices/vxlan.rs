//! Creates and reconciles VXLAN devices.
//!
//! Each network has one in its namespace. The host has the mesh device (see `mesh`). All mesh
//! devices share [`MESH_VNI`], so the FDB entries between a mesh device and the ingress network
//! specify the remote VNI.

use std::net::IpAddr;

use netlink_packet_route::link::LinkAttribute;
use rtnetlink::LinkVxlan;

use crate::desired::{DesiredState, Network};
use crate::devices::kernel::{Kernel, Link, Vxlan};
use crate::devices::netns::Netns;
use crate::error::Error;
use crate::names::{MESH_GROUP, Prefix, VXLAN, VXLAN_GROUP, mesh_mac, node_mac, tunnel_address};
use crate::report::Report;

/// The VNI of the mesh devices. It is never allocated to a network.
pub const MESH_VNI: u32 = (1 << 24) - 1;

/// The desired state of a VXLAN device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Device {
    pub(crate) name: String,
    pub(crate) vxlan: Vxlan,
    pub(crate) mac: [u8; 6],
    group: u32,
    pub(crate) mtu: u32,
}

impl Device {
    pub(crate) fn of_network(desired: &DesiredState, network: &Network) -> Self {
        let vxlan = Vxlan {
            vni: network.vni,
            port: desired.data_port,
            local: Some(local(desired, network)),
        };
        Self {
            name: VXLAN.to_owned(),
            vxlan,
            mac: node_mac(desired.node),
            group: VXLAN_GROUP,
            mtu: network.mtu,
        }
    }

    pub(crate) fn mesh_device(prefix: Prefix, desired: &DesiredState, ingress: &Network) -> Self {
        let vxlan =
            Vxlan { vni: MESH_VNI, port: desired.data_port, local: Some(local(desired, ingress)) };
        Self {
            name: prefix.mesh_device(),
            vxlan,
            mac: mesh_mac(desired.node),
            group: MESH_GROUP,
            mtu: ingress.mtu,
        }
    }

    /// Updates the existing device, or deletes it if an immutable setting differs. Returns whether
    /// the device must be created.
    pub(crate) async fn prepare(
        &self,
        kernel: &Kernel,
        link: Option<&Link>,
        report: &mut Report,
    ) -> Result<bool, Error> {
        let Some(link) = link else { return Ok(true) };
        if link.vxlan != Some(self.vxlan) || link.mac != self.mac {
            kernel.delete_link(link.index).await?;
            report.record_removal(format_args!("device {} with other settings", self.name));
            return Ok(true);
        }

        kernel.ensure_group(&self.name, link, self.group, report).await?;
        if link.mtu != self.mtu {
            kernel.set_mtu(link.index, self.mtu).await?;
            report.record_replacement(format_args!("the MTU of device {}", self.name));
        }
        Ok(false)
    }

    /// Creates the device in `namespace`, still down. Its UDP socket stays in the calling thread's
    /// namespace and uses that one's routes.
    pub(crate) fn add(&self, namespace: &Netns) -> Result<(), Error> {
        let Vxlan { vni, port, local } = self.vxlan;
        let device = LinkVxlan::new(&self.name, vni);
        let device = match local {
            Some(IpAddr::V4(local)) => device.local(local),
            Some(IpAddr::V6(local)) => device.local6(local),
            None => device,
        };
        let mut message =
            device.port(port).learning(false).mtu(self.mtu).setns_by_fd(namespace.fd()).build();
        message
            .attributes
            .extend([LinkAttribute::Address(self.mac.to_vec()), LinkAttribute::Group(self.group)]);

        let failed = Error::netlink(format!("create VXLAN {vni} on port {port}"));
        Kernel::with_connection(async |kernel| {
            kernel.handle.link().add(message).execute().await.map_err(failed)
        })
    }
}

/// The local VTEP address for a network.
fn local(desired: &DesiredState, network: &Network) -> IpAddr {
    if network.encrypted { tunnel_address(desired.node).into() } else { desired.vtep }
}
