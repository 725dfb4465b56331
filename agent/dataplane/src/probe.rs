//! Sends and receives the datagrams that test the UDP ports of VXLAN and WireGuard between hosts.
//!
//! The kernel owns these ports, or they are unbound while no network needs them. A raw socket
//! receives a copy of each datagram in both cases, after the host's firewall has accepted it. A
//! socket filter discards all other traffic in the kernel.
//!
//! A probe is a valid VXLAN packet for the unused VNI 0, so VXLAN and WireGuard both ignore it.

use std::io;
use std::net::{IpAddr, SocketAddr};

use socket2::{Domain, Protocol, SockFilter, Socket, Type};
use swarm_types::NodeId;
use tokio::net::UdpSocket;

use crate::desired::Family;
use crate::devices::routes::unspecified;

/// A VXLAN header, and an Ethernet header with the type for local experiments.
const FRAME_HEADERS: [u8; 22] =
    [8, 0, 0, 0, 0, 0, 0, 0, 2, 0xfc, 0, 0, 0, 1, 2, 0xfc, 0, 0, 0, 2, 0x88, 0xb5];
const MAGIC: [u8; 4] = *b"swp1";
const UDP_HEADER_BYTES: usize = 8;
/// Covers the largest IP header and all fields. The filter cuts off the padding.
const RECEIVED_BYTES_MAX: usize = 160;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Probe {
    /// The node that must reply.
    pub node: NodeId,
    /// Matches a reply to its request.
    pub id: u64,
    /// The size of the request's IP packet. A reply has no padding, so it never exceeds its
    /// request.
    pub packet_bytes: u16,
    /// The port on which the sender expects the reply. `None` marks a reply.
    pub reply_port: Option<u16>,
}

impl Probe {
    /// Never blocks. Each probe has its own socket, because packets for a dead neighbour would fill
    /// a shared send buffer. Like VXLAN, it uses a random source port, so a stateful firewall does
    /// not accept a reply because of its request.
    pub fn send(&self, from: IpAddr, to: SocketAddr) -> io::Result<()> {
        let ip_header_bytes = if to.is_ipv4() { 20 } else { 40 };
        let send_from = |from: IpAddr| {
            let socket = std::net::UdpSocket::bind((from, 0))?;
            socket.set_nonblocking(true)?;
            socket.send_to(&self.encode(ip_header_bytes), to).map(drop)
        };

        // Behind a NAT the host does not have `from`.
        send_from(from).or_else(|_| send_from(unspecified(Family::of(from))))
    }

    fn encode(&self, ip_header_bytes: usize) -> Vec<u8> {
        let id = self.id.to_be_bytes();
        let size = self.packet_bytes.to_be_bytes();
        let port = self.reply_port.unwrap_or(0).to_be_bytes();
        let mut payload =
            [&FRAME_HEADERS[..], &MAGIC, &id, &size, &port, self.node.as_str().as_bytes()].concat();

        if self.reply_port.is_some() {
            let padded_bytes =
                usize::from(self.packet_bytes).saturating_sub(ip_header_bytes + UDP_HEADER_BYTES);
            payload.resize(padded_bytes.max(payload.len()), 0);
        }
        payload
    }

    /// Parses a datagram with its UDP header. Also returns the destination port.
    fn decode(datagram: &[u8]) -> Option<(Self, u16)> {
        let (udp, rest) = datagram.split_first_chunk::<UDP_HEADER_BYTES>()?;
        let (id, rest) =
            rest.strip_prefix(&FRAME_HEADERS)?.strip_prefix(&MAGIC)?.split_first_chunk()?;
        let (size, rest) = rest.split_first_chunk()?;
        let (port, rest) = rest.split_first_chunk()?;

        let node = NodeId::parse(str::from_utf8(rest).ok()?.trim_end_matches('\0')).ok()?;
        let reply_port = Some(u16::from_be_bytes(*port)).filter(|port| *port != 0);
        let probe = Self {
            node,
            id: u64::from_be_bytes(*id),
            packet_bytes: u16::from_be_bytes(*size),
            reply_port,
        };
        Some((probe, u16::from_be_bytes([udp[2], udp[3]])))
    }
}

/// Receives the probes of one address family on all ports.
#[derive(Debug)]
pub struct ProbeReceiver(UdpSocket);

impl ProbeReceiver {
    /// Needs `CAP_NET_RAW` and a tokio runtime.
    pub fn open(is_ipv4: bool) -> io::Result<Self> {
        let domain = if is_ipv4 { Domain::IPV4 } else { Domain::IPV6 };
        let socket = Socket::new(domain, Type::RAW.nonblocking(), Some(Protocol::UDP))?;

        socket.attach_filter(&[
            // `ldxb 4*([0]&0xf)` or `ldx #0`: only an IPv4 socket sees the IP header.
            SockFilter::new(if is_ipv4 { 0xb1 } else { 0x01 }, 0, 0, 0),
            // `ld [x+k]`, `jeq #k`, `ret #k`, `ret #0`
            SockFilter::new(0x40, 0, 0, (UDP_HEADER_BYTES + FRAME_HEADERS.len()) as u32),
            SockFilter::new(0x15, 0, 1, u32::from_be_bytes(MAGIC)),
            SockFilter::new(0x06, 0, 0, RECEIVED_BYTES_MAX as u32),
            SockFilter::new(0x06, 0, 0, 0),
        ])?;

        UdpSocket::from_std(socket.into()).map(Self)
    }

    /// Returns the next probe, its source address and its destination port. Cancel-safe.
    pub async fn receive(&self) -> io::Result<(Probe, IpAddr, u16)> {
        let mut packet = [0; RECEIVED_BYTES_MAX];
        loop {
            let (length, from) = self.0.recv_from(&mut packet).await?;
            let ip_header_bytes = if from.is_ipv4() { usize::from(packet[0] & 0xf) * 4 } else { 0 };
            if let Some((probe, port)) = packet.get(ip_header_bytes..length).and_then(Probe::decode)
            {
                return Ok((probe, from.ip(), port));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_are_padded_and_truncated_probes_are_ignored() {
        let request = Probe {
            node: NodeId::from_random([1; 16]),
            id: 7,
            packet_bytes: 1500,
            reply_port: Some(4789),
        };
        let datagram = |probe: Probe| [vec![0, 0, 0, 9, 0, 0, 0, 0], probe.encode(20)].concat();
        assert_eq!(
            (datagram(request).len(), Probe::decode(&datagram(request))),
            (1480, Some((request, 9)))
        );
        let reply = Probe { reply_port: None, ..request };
        assert_eq!(
            (datagram(reply).len(), Probe::decode(&datagram(reply))),
            (71, Some((reply, 9)))
        );
        assert!((0..71).all(|length| Probe::decode(&datagram(reply)[..length]).is_none()));
    }
}
