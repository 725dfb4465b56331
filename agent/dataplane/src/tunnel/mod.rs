//! The WireGuard tunnel for encrypted networks. Each node has one, in a separate namespace.
//!
//! The VXLAN devices of encrypted networks have their sockets in that namespace, whose only link is
//! the tunnel. The design fails closed: plaintext cannot leave, and plaintext from outside cannot
//! reach an encrypted network.
//!
//! The tunnel uses the kernel's WireGuard if available, and otherwise a userspace process; the log
//! says which. The two interoperate, and both keep running without the agent.
//!
//! WireGuard rotates session keys every two minutes, and a stolen private key does not decrypt
//! earlier sessions. The tunnel authenticates nodes, not networks: as in Docker, a peer is trusted
//! on every encrypted network that both nodes have.

mod checks;
mod forwarder;
mod identity;
mod in_kernel;
mod tun;
mod userspace;

pub use checks::{TUNNEL_BYTES, TunnelPinger, check_tunnel_support};
pub use userspace::{UserspaceTunnel, run_userspace_tunnel};

use std::net::IpAddr;

use crate::desired::{DesiredState, TunnelConfig};
use crate::devices::kernel::{Kernel, ensure_settings};
use crate::devices::netns::Netns;
use crate::error::{Error, chain};
use crate::names::{Prefix, TUNNEL, TUNNEL_BITS, VXLAN, tunnel_address};
use crate::netfilter::peer_usage::tunnel_table;
use crate::netfilter::table_loader::{LoadedTable, load};
use crate::report::Report;
use identity::TunnelIdentity;
use in_kernel::KernelTunnel;

#[derive(Debug)]
pub(crate) struct Tunnel {
    namespace: Netns,
    backend: Backend,
    identity: TunnelIdentity,
    table: Option<LoadedTable>,
}

#[derive(Debug)]
enum Backend {
    Kernel(KernelTunnel),
    Userspace,
}

impl Tunnel {
    pub(crate) fn namespace(&self) -> &Netns {
        &self.namespace
    }

    /// Adopts the existing tunnel if it matches, even from a previous agent, and otherwise replaces
    /// it. `old` comes from the last pass.
    pub(crate) fn ensure(
        prefix: Prefix,
        userspace_tunnel: &UserspaceTunnel,
        host: &Netns,
        old: Option<Self>,
        desired: &DesiredState,
        config: &TunnelConfig,
        report: &mut Report,
    ) -> Result<Self, Error> {
        let (namespace, created) = Netns::ensure(&prefix.tunnel())?;
        if created {
            report.record_addition(format_args!("namespace {}", prefix.tunnel()));
            // Existing VXLAN devices still have their sockets in the previous namespace.
            remove_stale_devices(prefix, host)?;
        }
        namespace.enter(|| ensure_settings(SETTINGS, report))?;

        let identity = TunnelIdentity::of(desired, config);
        let id = namespace.id()?;
        let mut old = old.filter(|old| {
            old.identity == identity && old.namespace.id().is_ok_and(|old| old == id)
        });
        let loaded = old.as_mut().and_then(|old| old.table.take());

        let old_backend = old.map(|old| old.backend);
        let backend = match Backend::find(&namespace, old_backend, &identity, userspace_tunnel)? {
            Some(backend) => backend,
            None => {
                report.record_addition("WireGuard");
                let name = prefix.tunnel();
                Backend::start(host, &namespace, &name, &identity, config.mtu, userspace_tunnel)?
            }
        };

        let tables = vec![(tunnel_table(prefix, desired.data_port), loaded)];
        let table = namespace.enter(|| load(tables, false, report))?.pop();
        let mut tunnel = Self { namespace, backend, identity, table };
        if ensure_device(&tunnel.namespace, desired.node, config.mtu)? > 0 {
            report.record_replacement(format_args!("device {TUNNEL}"));
        }

        let (added, removed) = match &mut tunnel.backend {
            Backend::Kernel(backend) => tunnel
                .namespace
                .enter(|| backend.set_peers(tunnel_address(desired.node), &config.peers))?,
            Backend::Userspace => userspace_tunnel.set_peers(&config.peers)?,
        };
        for _ in 0..added {
            report.record_addition("a WireGuard peer");
        }
        for _ in 0..removed {
            report.record_removal("a WireGuard peer");
        }
        Ok(tunnel)
    }
}

impl Backend {
    /// Returns the running backend if it matches `identity`, and otherwise removes it.
    fn find(
        namespace: &Netns,
        old: Option<Self>,
        identity: &TunnelIdentity,
        userspace_tunnel: &UserspaceTunnel,
    ) -> Result<Option<Self>, Error> {
        let index = namespace.enter(|| {
            Kernel::with_connection(async |kernel| {
                let links = kernel.links().await?;
                Ok(links.get(TUNNEL).filter(|link| link.is_wireguard).map(|link| link.index))
            })
        })?;
        let Some(index) = index else {
            let is_running = userspace_tunnel.find(namespace, identity)?;
            return Ok(is_running.then_some(Self::Userspace));
        };

        namespace.enter(|| {
            if KernelTunnel::has_identity(identity)? {
                let known = if let Some(Self::Kernel(backend)) = old {
                    backend
                } else {
                    KernelTunnel::default()
                };
                return Ok(Some(Self::Kernel(known)));
            }

            Kernel::with_connection(async |kernel| kernel.delete_link(index).await)?;
            Ok(None)
        })
    }

    /// Creates the tunnel device. Prefers the kernel's WireGuard.
    fn start(
        host: &Netns,
        namespace: &Netns,
        name: &str,
        identity: &TunnelIdentity,
        mtu: u32,
        userspace_tunnel: &UserspaceTunnel,
    ) -> Result<Self, Error> {
        let in_kernel = KernelTunnel::start(host, namespace, identity).and_then(|backend| {
            if backend.is_some() {
                // The kernel binds the port when the device comes up.
                ensure_device(namespace, identity.node, mtu)?;
            }
            Ok(backend)
        });

        let reason = match in_kernel {
            Ok(Some(backend)) => {
                tracing::info!(port = identity.port, "encrypted networks use kernel WireGuard");
                return Ok(Self::Kernel(backend));
            }
            Ok(None) => "the kernel has no WireGuard".to_owned(),
            Err(error) => {
                // A partly configured device would block the name.
                namespace.enter(|| {
                    Kernel::with_connection(async |kernel| kernel.delete_link_named(TUNNEL).await)
                })?;
                chain("kernel WireGuard failed", &error)
            }
        };

        userspace_tunnel.start(host, name, identity)?;
        // Log only on success, because failures are retried indefinitely.
        tracing::info!(port = identity.port, reason, "encrypted networks use userspace WireGuard");
        Ok(Self::Userspace)
    }
}

/// Returns the source of the latest authenticated packet of a peer, or else its configured address.
/// `node` is a data path index. Blocks.
pub fn observe_tunnel_peer(
    prefix: Prefix,
    userspace_tunnel: &UserspaceTunnel,
    node: u16,
) -> Result<Option<IpAddr>, Error> {
    let Some(namespace) = Netns::find(&prefix.tunnel())? else { return Ok(None) };

    let endpoint = if userspace_tunnel.may_run() {
        userspace_tunnel.find_endpoint(node)?
    } else {
        namespace.enter(|| KernelTunnel::find_endpoint(node))?
    };
    Ok(endpoint.map(|endpoint| endpoint.ip()))
}

/// Removes the VXLAN devices whose sockets are in a previous tunnel namespace.
fn remove_stale_devices(prefix: Prefix, host: &Netns) -> Result<(), Error> {
    let remove = |namespace: &Netns, device: &str| {
        namespace.enter(|| {
            Kernel::with_connection(async |kernel| match kernel.links().await?.get(device) {
                Some(link) if uses_tunnel(link) => kernel.delete_link(link.index).await,
                _ => Ok(()),
            })
        })
    };

    remove(host, &prefix.mesh_device())?;
    for name in Netns::names(&format!("{prefix}-"))?.iter().filter(|name| **name != prefix.tunnel())
    {
        if let Some(namespace) = Netns::find(name)? {
            remove(&namespace, VXLAN)?;
        }
    }
    Ok(())
}

fn uses_tunnel(link: &crate::devices::kernel::Link) -> bool {
    let local = link.vxlan.and_then(|vxlan| vxlan.local);
    local.is_some_and(|local| matches!(local, IpAddr::V4(local) if local.is_link_local()))
}

/// Forwarding is off, so a peer cannot reach other nodes through this one.
const SETTINGS: &[(&str, &str)] = &[
    ("ipv4/ip_forward", "0"),
    ("ipv4/conf/all/rp_filter", "0"),
    ("ipv4/conf/default/rp_filter", "0"),
    ("ipv4/conf/all/accept_redirects", "0"),
    ("ipv4/conf/default/accept_redirects", "0"),
];

/// Sets the device's MTU and address and brings it up. Returns the number of changes.
fn ensure_device(namespace: &Netns, node: u16, mtu: u32) -> Result<usize, Error> {
    let ensure = async |kernel: &Kernel| {
        let links = kernel.links().await?;
        let link = links.get(TUNNEL).ok_or_else(|| Error::NoNetwork(TUNNEL.into()))?;

        let mut changed = 0;
        if link.mtu != mtu {
            kernel.set_mtu(link.index, mtu).await?;
            changed += 1;
        }

        // The prefix length creates the route to the other nodes.
        kernel.add_address(link.index, tunnel_address(node).into(), TUNNEL_BITS).await?;
        if !link.up {
            kernel.set_up(link.index).await?;
            changed += 1;
        }
        Ok(changed)
    };

    namespace.enter(|| Kernel::with_connection(ensure))
}
