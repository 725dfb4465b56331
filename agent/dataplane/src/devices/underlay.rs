//! Observes the host's own network. The functions block, and use the calling thread's namespace.

use std::net::{IpAddr, UdpSocket};

use ipnet::IpNet;

use crate::desired::Family;
use crate::devices::kernel::Kernel;
use crate::devices::netns::Netns;
use crate::devices::routes::{Value, observe_main_routes, unspecified};
use crate::error::Error;

/// Any port serves for a route lookup, which sends nothing.
const DISCARD_PORT: u16 = 9;

/// The interface that carries the packets to other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Underlay {
    /// Behind a 1:1 NAT it differs from the data path address.
    pub address: IpAddr,
    pub mtu: u32,
}

impl Underlay {
    /// Returns the interface that has `address`, or else the one that leads to the first routable
    /// address of `beyond_nat`.
    pub fn observe(
        address: IpAddr,
        beyond_nat: impl Iterator<Item = IpAddr> + Send,
    ) -> Result<Option<Self>, Error> {
        let source_towards = |to: IpAddr| {
            let socket = UdpSocket::bind((unspecified(Family::of(address)), 0)).ok()?;
            socket.connect((to, DISCARD_PORT)).ok()?;
            Some(socket.local_addr().ok()?.ip())
        };

        Netns::run_in_current(|| {
            Kernel::with_connection(async |kernel| {
                let behind_nat = beyond_nat.filter_map(source_towards).take(1);
                for address in std::iter::once(address).chain(behind_nat) {
                    if let Some(mtu) = kernel.mtu_of(address).await? {
                        return Ok(Some(Self { address, mtu }));
                    }
                }
                Ok(None)
            })
        })
    }
}

/// Returns the destinations in the main routing table, each with the name of its device if it has
/// one.
pub fn observe_host_routes() -> Result<Vec<(IpNet, Option<String>)>, Error> {
    Netns::run_in_current(|| {
        Kernel::with_connection(async |kernel| {
            let links = kernel.links().await?;
            let device_of = |value| {
                let (Value::Link(index) | Value::Via(_, index)) = value else { return None };
                links.iter().find(|(_, link)| link.index == index).map(|(name, _)| name.clone())
            };

            let routes = observe_main_routes(kernel).await?;
            Ok(routes.iter().map(|route| (route.destination, device_of(route.value))).collect())
        })
    })
}
