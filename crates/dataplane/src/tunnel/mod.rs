//! The sealed way of encrypted networks: one WireGuard tunnel per node, with a namespace of its own.
//!
//! The VXLAN devices of encrypted networks send and receive in that namespace. It has no device but the tunnel's, so a
//! packet that finds no tunnel finds no way at all. The kernel's own WireGuard is behind that device where there is one, else
//! a process; either speaks with either, and both go on without the agent.

mod forwarder;
mod in_kernel;
mod key;
mod tun;
mod userspace;

pub use key::PrivateKey;
pub use userspace::{Sealer, seal};

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};

use socket2::{Domain, Protocol, Socket, Type};

use crate::dataplane::Report;
use crate::desired::{Desired, TunnelPeer, TunnelPlan};
use crate::error::{Error, chain};
use crate::kernel::{Kernel, ensure_settings};
use crate::names::{Prefix, TUNNEL, TUNNEL_BITS, VXLAN, tunnel_address};
use crate::netns::Netns;
use in_kernel::InKernel;

/// Bytes that may wait in the socket in each direction.
const SOCKET_BYTES: usize = 4 << 20;

/// A tunnel that runs.
#[derive(Debug)]
pub(crate) struct Tunnel {
    namespace: Netns,
    way: Way,
    made_of: Made,
}

/// Who seals.
#[derive(Debug)]
enum Way {
    Kernel(InKernel),
    Process,
}

/// What a tunnel keeps for its life; with other values it is another tunnel.
#[derive(Debug, PartialEq, Eq)]
struct Made {
    node: u16,
    vtep: IpAddr,
    key: PrivateKey,
    port: u16,
}

impl Made {
    fn of(desired: &Desired, plan: &TunnelPlan) -> Self {
        Self { node: desired.node, vtep: desired.vtep, key: plan.key.clone(), port: plan.port }
    }

    /// Where sealed packets are taken.
    fn at(&self) -> SocketAddr {
        SocketAddr::from((self.vtep, self.port))
    }
}

impl Tunnel {
    /// Where the VXLAN devices of encrypted networks are made.
    pub(crate) fn namespace(&self) -> &Netns {
        &self.namespace
    }

    /// The tunnel that is desired: the one that is there, be it an earlier agent's, if it is that, else a new one. `old` is what
    /// this agent knows of it.
    pub(crate) fn ensure(
        (prefix, sealer): (Prefix, &Sealer),
        host: &Netns,
        old: Option<Self>,
        (desired, plan): (&Desired, &TunnelPlan),
        report: &mut Report,
    ) -> Result<Self, Error> {
        let (namespace, made) = Netns::ensure(&prefix.tunnel())?;
        if made {
            report.added += 1;
            // Those that were made in an earlier one would go on in there, where no tunnel is.
            forget_devices(prefix, host)?;
        }
        report.added += namespace.enter(|| ensure_settings(SETTINGS))?;
        let made_of = Made::of(desired, plan);
        let id = namespace.id()?;
        let old = old.filter(|old| old.made_of == made_of && old.namespace.id().is_ok_and(|old| old == id));
        let way = match Way::find(&namespace, old.map(|old| old.way), &made_of, sealer)? {
            Some(way) => way,
            None => {
                report.added += 1;
                Way::start((host, &namespace, &prefix.tunnel()), &made_of, plan.mtu, sealer)?
            }
        };
        let mut tunnel = Self { namespace, way, made_of };
        report.added += ensure_device(&tunnel.namespace, desired.node, plan.mtu)?;
        let (added, removed) = match &mut tunnel.way {
            Way::Kernel(way) => tunnel.namespace.enter(|| way.set_peers(tunnel_address(desired.node), &plan.peers))?,
            Way::Process => sealer.set_peers(&plan.peers)?,
        };
        report.added += added;
        report.removed += removed;
        Ok(tunnel)
    }
}

impl Way {
    /// What is there and made of this; `old` is what this program knows of it. Anything else is taken away.
    fn find(namespace: &Netns, old: Option<Self>, made_of: &Made, sealer: &Sealer) -> Result<Option<Self>, Error> {
        let index = namespace.enter(|| {
            Kernel::within(async |kernel| Ok(kernel.links().await?.get(TUNNEL).filter(|link| link.is_wireguard).map(|link| link.index)))
        })?;
        let Some(index) = index else { return Ok(sealer.find(namespace, made_of)?.then_some(Self::Process)) };
        namespace.enter(|| {
            if InKernel::is_made_of(made_of)? {
                let known = if let Some(Self::Kernel(way)) = old { way } else { InKernel::default() };
                return Ok(Some(Self::Kernel(known)));
            }
            Kernel::within(async |kernel| kernel.delete_link(index).await)?;
            Ok(None)
        })
    }

    /// A new device, of the kernel's WireGuard if possible.
    fn start((host, namespace, name): (&Netns, &Netns, &str), made_of: &Made, mtu: u32, sealer: &Sealer) -> Result<Self, Error> {
        let in_kernel = InKernel::start(host, namespace, made_of).and_then(|way| {
            // The port is taken when the device comes up.
            way.map(|way| ensure_device(namespace, made_of.node, mtu).map(|_| way)).transpose()
        });
        let why = match in_kernel {
            Ok(Some(way)) => {
                tracing::info!(port = made_of.port, "the kernel's WireGuard seals encrypted networks");
                return Ok(Self::Kernel(way));
            }
            Ok(None) => "this kernel has none".to_owned(),
            Err(error) => {
                // Whatever was made of it has the device's name.
                namespace.enter(|| Kernel::within(async |kernel| kernel.delete_link_named(TUNNEL).await))?;
                chain("it cannot be used", &error)
            }
        };
        sealer.start(host, name, made_of)?;
        // Only now: what fails is tried again and again.
        tracing::info!(port = made_of.port, why, "a process seals encrypted networks, not the kernel's WireGuard");
        Ok(Self::Process)
    }
}

fn listen(at: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(at), Type::DGRAM, Some(Protocol::UDP))?;
    // More than the system's limit only with its leave; whatever it gives will do.
    drop((socket.set_recv_buffer_size(SOCKET_BYTES), socket.set_send_buffer_size(SOCKET_BYTES)));
    socket.bind(&at.into())?;
    Ok(socket.into())
}

/// Takes away the VXLAN devices that were made in an earlier namespace of the tunnel.
fn forget_devices(prefix: Prefix, host: &Netns) -> Result<(), Error> {
    let forget = |namespace: &Netns, device: &str| {
        namespace.enter(|| {
            Kernel::within(async |kernel| match kernel.links().await?.get(device) {
                Some(link) if is_sealed(link) => kernel.delete_link(link.index).await,
                _ => Ok(()),
            })
        })
    };
    forget(host, &prefix.entry())?;
    for name in Netns::names(&format!("{prefix}-"))?.iter().filter(|name| **name != prefix.tunnel()) {
        if let Some(namespace) = Netns::find(name)? {
            forget(&namespace, VXLAN)?;
        }
    }
    Ok(())
}

/// Whether a VXLAN device was made in the tunnel's namespace.
fn is_sealed(link: &crate::kernel::Link) -> bool {
    let local = link.vxlan.and_then(|vxlan| vxlan.local);
    local.is_some_and(|local| matches!(local, IpAddr::V4(local) if local.is_link_local()))
}

/// The settings of the tunnel's namespace, which passes nothing on: a peer reaches this node and no other by it.
const SETTINGS: &[(&str, &str)] = &[
    ("ipv4/ip_forward", "0"),
    ("ipv4/conf/all/rp_filter", "0"),
    ("ipv4/conf/default/rp_filter", "0"),
    ("ipv4/conf/all/accept_redirects", "0"),
    ("ipv4/conf/default/accept_redirects", "0"),
];

/// Gives the tunnel's device its address and brings it up. Returns how much of that was not so.
fn ensure_device(namespace: &Netns, node: u16, mtu: u32) -> Result<usize, Error> {
    let ensure = async |kernel: &Kernel| {
        let links = kernel.links().await?;
        let link = links.get(TUNNEL).ok_or_else(|| Error::NoNetwork(TUNNEL.into()))?;
        let mut changed = 0;
        if link.mtu != mtu {
            kernel.set_mtu(link.index, mtu).await?;
            changed += 1;
        }
        // With its prefix, so that the route to the other nodes comes with it.
        kernel.add_address(link.index, tunnel_address(node).into(), TUNNEL_BITS).await?;
        if !link.up {
            kernel.set_up(link.index).await?;
            changed += 1;
        }
        Ok(changed)
    };
    namespace.enter(|| Kernel::within(ensure))
}
