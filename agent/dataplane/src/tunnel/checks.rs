//! Tests whether this host can run the tunnel, and which packets a running tunnel carries.

use std::io;
use std::net::Ipv4Addr;

use nix::sched::{CloneFlags, unshare};
use rtnetlink::LinkWireguard;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;

use super::tun;
use crate::devices::kernel::Kernel;
use crate::devices::netns::Netns;
use crate::error::Error;
use crate::names::{Prefix, TUNNEL, tunnel_address};

/// The overhead of WireGuard: the IPv6, UDP and WireGuard headers and the authentication tag.
pub const TUNNEL_BYTES: u16 = 80;
const IP_HEADER_BYTES: usize = 20;
/// The ICMP header and the id of the probe.
const ECHO_BYTES_MIN: usize = 16;
const ECHO_REQUEST: u8 = 8;
const ECHO_REPLY: u8 = 0;

/// Fails if a tunnel could not start on `port`. A tunnel that the agent has tried to start is not
/// tested again. Blocks.
pub fn check_tunnel_support(prefix: Prefix, port: u16) -> Result<(), Error> {
    if Netns::find(&prefix.tunnel())?.is_some() {
        return Ok(());
    }

    std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))
        .map_err(Error::tunnel(&format!("listen on UDP {port}")))?;

    Netns::run_in_current(|| {
        unshare(CloneFlags::CLONE_NEWNET)
            .map_err(|errno| Error::Run { program: "unshare", source: errno.into() })?;

        if tun::open(TUNNEL).is_ok() {
            return Ok(());
        }

        let failed = Error::netlink("create a TUN or a WireGuard device");
        Kernel::with_connection(async |kernel| {
            let device = LinkWireguard::new(TUNNEL).build();
            kernel.handle.link().add(device).execute().await.map_err(failed)
        })
    })
}

/// Sends ICMP echo requests through the tunnel. Unlike a [`Probe`](crate::Probe), they pass a NAT
/// that the tunnel has opened.
#[derive(Debug)]
pub struct TunnelPinger(UdpSocket);

impl TunnelPinger {
    /// Blocks briefly, and needs a tokio runtime. The socket keeps the tunnel's namespace alive.
    pub fn open(prefix: Prefix) -> Result<Self, Error> {
        let namespace =
            Netns::find(&prefix.tunnel())?.ok_or_else(|| Error::NoNetwork(TUNNEL.into()))?;
        let socket = namespace.enter(|| {
            Socket::new(Domain::IPV4, Type::RAW.nonblocking(), Some(Protocol::ICMPV4))
                .map_err(Error::Probe)
        })?;
        UdpSocket::from_std(socket.into()).map(Self).map_err(Error::Probe)
    }

    /// `node` is a data path index. `packet_bytes` includes [`TUNNEL_BYTES`].
    pub async fn send(&self, node: u16, id: u64, packet_bytes: u16) -> io::Result<()> {
        let mut echo = [[ECHO_REQUEST, 0, 0, 0, 0, 0, 0, 0], id.to_be_bytes()].concat();
        let sum: u32 =
            echo.chunks(2).map(|word| u32::from(u16::from_be_bytes([word[0], word[1]]))).sum();
        // The remainder is the one's complement sum of RFC 1071.
        echo[2..4].copy_from_slice(&(!(sum % 0xffff)).to_be_bytes()[2..]);

        let inner_bytes = usize::from(packet_bytes.saturating_sub(TUNNEL_BYTES));
        echo.resize(inner_bytes.saturating_sub(IP_HEADER_BYTES).max(ECHO_BYTES_MIN), 0);
        self.0.send_to(&echo, (tunnel_address(node), 0)).await.map(drop)
    }

    /// Returns the id and the `packet_bytes` of the next reply. Cancel-safe.
    pub async fn receive(&self) -> io::Result<(u64, u16)> {
        let mut packet = [0; IP_HEADER_BYTES + ECHO_BYTES_MIN];
        loop {
            let length = self.0.recv(&mut packet).await?;
            if length == packet.len() && packet[IP_HEADER_BYTES] == ECHO_REPLY {
                let id =
                    u64::from_be_bytes(*packet.last_chunk().expect("the buffer ends with the id"));
                let inner_bytes = u16::from_be_bytes([packet[2], packet[3]]);
                return Ok((id, inner_bytes.saturating_add(TUNNEL_BYTES)));
            }
        }
    }
}
