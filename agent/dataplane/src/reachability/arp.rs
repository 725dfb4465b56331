//! Probes other nodes with ARP on the VXLAN device of a network.
//!
//! The request asks one node for its gateway address, and that node's kernel replies. Both frames
//! take the way of the tasks' packets. The sender's address is 0.0.0.0 (RFC 5227), so the reply
//! needs no route and creates no neighbour entry. A task can neither see nor forge these frames,
//! because the namespace routes.

use std::io::{self, Read as _};
use std::net::Ipv4Addr;

use nix::libc;
use nix::sys::socket::{setsockopt, sockopt};
use socket2::{Domain, SockAddr, SockAddrStorage, SockFilter, Socket, Type};

use super::detector::TICK;
use crate::devices::netns::Netns;
use crate::error::Error;
use crate::names::{Prefix, VXLAN, node_mac};

/// The Ethernet type of ARP, and the header of a request for an IPv4 address.
const REQUEST_HEADER: [u8; 10] = [8, 6, 0, 1, 8, 0, 6, 4, 0, 1];
const OPERATION_OFFSET: u32 = 20;
/// Holds the replies of thousands of nodes, and the probes that wait in the kernel for dead
/// neighbours.
const BUFFER_BYTES: usize = 8 << 20;
/// Further replies wait for the next call, so a flood cannot hold the caller.
const REPLIES_MAX: usize = 1 << 14;
/// A host that has moved waits one tick for each of these probes.
const PROBES_MAX: usize = 8;

/// Returns whether the node with the data path index `to` replies on a network. Another host at its
/// address has another MAC address, and does not reply. Blocks for up to a second.
pub fn probe_node(
    prefix: Prefix,
    network: &str,
    gateway: Ipv4Addr,
    from: u16,
    to: u16,
) -> Result<bool, Error> {
    let socket = ArpSocket::on_network(prefix, network)?;

    for _ in 0..PROBES_MAX {
        socket.send_request(from, to, gateway).map_err(Error::Probe)?;
        std::thread::sleep(TICK);
        if socket.receive_replies().map_err(Error::Probe)?.contains(&to) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[derive(Debug)]
pub(super) struct ArpSocket(Socket);

impl ArpSocket {
    pub(super) fn on_network(prefix: Prefix, network: &str) -> Result<Self, Error> {
        let namespace =
            Netns::of_network(prefix, network)?.ok_or_else(|| Error::NoNetwork(network.into()))?;
        namespace.enter(|| Self::open().map_err(Error::Probe))
    }

    /// Opens the socket in the calling thread's namespace. It never blocks.
    fn open() -> io::Result<Self> {
        let index = nix::net::if_::if_nametoindex(VXLAN)?;
        let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), None)?;

        // `ldh [k]`, `jeq #k`, `ret #k`, `ret #0`
        socket.attach_filter(&[
            SockFilter::new(0x28, 0, 0, OPERATION_OFFSET),
            SockFilter::new(0x15, 0, 1, libc::ARPOP_REPLY.into()),
            SockFilter::new(0x06, 0, 0, OPERATION_OFFSET),
            SockFilter::new(0x06, 0, 0, 0),
        ])?;

        // The root of a user namespace cannot exceed the system's limits.
        setsockopt(&socket, sockopt::RcvBufForce, &BUFFER_BYTES)
            .or_else(|_| socket.set_recv_buffer_size(BUFFER_BYTES))?;
        setsockopt(&socket, sockopt::SndBufForce, &BUFFER_BYTES)
            .or_else(|_| socket.set_send_buffer_size(BUFFER_BYTES))?;

        let mut storage = SockAddrStorage::zeroed();
        // SAFETY: `sockaddr_ll` is an address type of Linux, and zero is valid for all its fields.
        let address = unsafe { storage.view_as::<libc::sockaddr_ll>() };
        address.sll_family = libc::AF_PACKET as u16;
        address.sll_protocol = (libc::ETH_P_ARP as u16).to_be();
        address.sll_ifindex = index.cast_signed();
        // SAFETY: the family and the length are those of the address in `storage`.
        socket.bind(&unsafe {
            SockAddr::new(storage, size_of::<libc::sockaddr_ll>() as libc::socklen_t)
        })?;
        Ok(Self(socket))
    }

    /// `from` and `to` are data path indexes.
    pub(super) fn send_request(&self, from: u16, to: u16, gateway: Ipv4Addr) -> io::Result<()> {
        let own = node_mac(from);
        let frame =
            [&node_mac(to)[..], &own, &REQUEST_HEADER, &own, &[0; 10], &gateway.octets()].concat();
        self.0.send(&frame).map(drop)
    }

    /// Returns the indexes of the nodes that have replied since the previous call.
    pub(super) fn receive_replies(&self) -> io::Result<Vec<u16>> {
        let mut nodes = Vec::new();
        // The destination and the source, which ends with the index.
        let mut macs = [0; 12];
        while nodes.len() < REPLIES_MAX {
            match (&self.0).read(&mut macs) {
                Ok(_) => nodes.push(u16::from_be_bytes([macs[10], macs[11]])),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(nodes)
    }
}
