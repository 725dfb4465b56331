//! Tries the ports that a new container will publish.
//!
//! For example, nginx listens on port 80 of one host. Neither the engine nor the cluster state knows
//! that, and `docker run -p 80:80` would fail there at the start.

use serde::{Deserialize, Serialize};
use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
};
use swarm_types::PortProtocol;
use tokio::net::TcpSocket;

/// A published port with a fixed number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HostPortBinding {
    pub(super) protocol: PortProtocol,
    /// `None` means all addresses of both families.
    pub(super) address: Option<IpAddr>,
    pub(super) port: u16,
}

impl HostPortBinding {
    /// Returns the port as the scheduler counts it.
    pub(super) fn reserved_port(&self) -> (PortProtocol, u32) {
        (self.protocol, self.port.into())
    }

    /// Whether a socket of this host has the port. Another failure, such as a missing address or
    /// family, says nothing about the port.
    pub(super) fn is_in_use(&self) -> bool {
        let addresses = match self.address {
            Some(address) => vec![address],
            None => vec![Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()],
        };

        addresses.into_iter().any(|address| {
            let bound = try_bind(self.protocol, SocketAddr::new(address, self.port));
            bound.is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
        })
    }
}

fn try_bind(protocol: PortProtocol, address: SocketAddr) -> io::Result<()> {
    match protocol {
        PortProtocol::Tcp => {
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            // As for the engine, a connection in TIME_WAIT does not hold its port.
            socket.set_reuseaddr(true)?;
            socket.bind(address)
        }
        PortProtocol::Udp => UdpSocket::bind(address).map(drop),
        // A socket would load the kernel's SCTP module on every node.
        PortProtocol::Sctp => Ok(()),
    }
}
