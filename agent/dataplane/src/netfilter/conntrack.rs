//! Lists, marks and deletes conntrack entries over ctnetlink, in the calling thread's namespace.
//!
//! A NATed flow keeps its backend for as long as the kernel tracks it. For a UDP client that reuses
//! its source port this is forever, even after the backend is removed. An unanswered SYN is tracked
//! for two minutes, and captures the next connection from its source port. Likewise, a flow that
//! started without a backend stays untranslated after one appears.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use ipnet::IpNet;
use netlink_sys::Socket;
use nix::libc::NETLINK_NETFILTER;

use crate::desired::{Family, Mesh, Network, Protocol};
use crate::error::Error;
use crate::names::{FOREIGN_CLIENT_MARK, FOREIGN_SERVER_MARK};
use crate::netlink::{attributes, find_attribute, messages};

/// `NFNL_SUBSYS_CTNETLINK << 8 | IPCTNL_MSG_CT_GET` and the same for `IPCTNL_MSG_CT_DELETE`
/// (linux/netfilter/nfnetlink.h, nfnetlink_conntrack.h).
const GET: u16 = 0x0101;
const DELETE: u16 = 0x0102;
/// Without `NLM_F_CREATE`, `IPCTNL_MSG_CT_NEW` changes an entry.
const UPDATE: u16 = 0x0100;
const REQUEST_DUMP: u16 = 0x0301;
const REQUEST_ACK: u16 = 0x0005;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
/// Bytes of `nlmsghdr` and of `nfgenmsg`.
const HEADERS: usize = 20;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_STATUS: u16 = 3;
const CTA_MARK: u16 = 8;
const IPS_SEEN_REPLY: u8 = 2;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_SRC_PORT: u16 = 2;
const CTA_PROTO_DST_PORT: u16 = 3;
const CTA_PROTOINFO: u16 = 4;
const CTA_PROTOINFO_TCP: u16 = 1;
const CTA_PROTOINFO_TCP_STATE: u16 = 1;
const TCP_CONNTRACK_SYN_RECV: u8 = 2;
const TCP_CONNTRACK_ESTABLISHED: u8 = 3;
/// The source and destination attributes.
const CTA_IP_V4: (u16, u16) = (1, 2);
const CTA_IP_V6: (u16, u16) = (3, 4);

#[derive(Debug, Clone)]
pub(crate) struct Flow {
    /// The raw `CTA_TUPLE_REPLY` attribute, which identifies the flow. The original tuple lacks the
    /// backend, so it also matches the client's next connection from the same port.
    tuple: Vec<u8>,
    /// The source and the destination of the client's packets.
    pub(crate) original: (SocketAddr, SocketAddr),
    /// The source and the destination of the server's packets.
    pub(crate) reply: (SocketAddr, SocketAddr),
    /// The destination port, if the flow is UDP.
    udp_port: Option<u16>,
    /// Whether the flow is a TCP connection that the server has accepted and neither side has
    /// closed.
    is_open_tcp: bool,
    /// Like `is_open_tcp`, and the handshake is complete.
    pub(crate) is_established_tcp: bool,
    has_reply: bool,
    pub(crate) mark: u32,
}

impl Flow {
    /// Whether a DNAT has chosen the server.
    pub(crate) fn is_translated(&self) -> bool {
        self.destination() != self.reply_source()
    }

    fn source(&self) -> IpAddr {
        self.original.0.ip()
    }

    fn destination(&self) -> IpAddr {
        self.original.1.ip()
    }

    fn reply_source(&self) -> IpAddr {
        self.reply.0.ip()
    }
}

/// Fails if the kernel lacks ctnetlink.
pub(crate) fn check_support() -> Result<(), Error> {
    list_flows(Family::V4).map(drop)
}

pub(crate) fn count_open_tcp(sources: IpNet, destination: IpAddr) -> Result<usize, Error> {
    let (_, flows) = list_flows(Family::of(destination))?;
    let is_counted = |flow: &&Flow| {
        flow.is_open_tcp && flow.destination() == destination && sources.contains(&flow.source())
    };
    Ok(flows.iter().filter(is_counted).count())
}

/// Deletes the DNATed flows whose backend is gone or avoided, and returns their number.
pub(crate) fn purge(family: Family, network: &Network) -> Result<usize, Error> {
    let is_stale = |flow: &Flow| {
        let backend = flow.reply_source();
        let is_unconnected = !flow.has_reply || flow.udp_port.is_some();
        network.is_unassigned(backend) || (is_unconnected && network.avoided.contains(&backend))
    };

    delete_matching(family, |flow| {
        let has_foreign_server = flow.mark & FOREIGN_SERVER_MARK != 0;
        flow.is_translated() && !has_foreign_server && is_stale(flow)
    })
}

/// Marks the host's flows with machines in the subnets of a new ingress network, which has no flows
/// of its own yet; see `mesh_marks`.
pub(crate) fn mark_foreign(family: Family, ingress: &Network) -> Result<(), Error> {
    let (socket, flows) = list_flows(family)?;
    for flow in flows {
        let mut mark = flow.mark;
        if ingress.subnet_of(flow.source()).is_some() {
            mark |= FOREIGN_CLIENT_MARK;
        }
        if flow.is_translated() && ingress.subnet_of(flow.reply_source()).is_some() {
            mark |= FOREIGN_SERVER_MARK;
        }

        if mark != flow.mark {
            let attributes = [
                &flow.tuple[..],
                &8_u16.to_ne_bytes(),
                &CTA_MARK.to_ne_bytes(),
                &mark.to_be_bytes(),
            ]
            .concat();
            change_flow(&socket, family, UPDATE, &attributes)
                .map_err(|source| Error::Conntrack { action: "mark", source })?;
        }
    }
    Ok(())
}

/// Deletes the untranslated UDP flows whose destination now has a backend, and returns their
/// number.
///
/// NAT rules see only the first packet of a flow, and each further packet refreshes the flow. TCP
/// is excluded: a refused connection ends by itself, and an accepted one must continue.
pub(crate) fn purge_untranslated(
    family: Family,
    has_backend: impl Fn(IpAddr, u16) -> bool,
) -> Result<usize, Error> {
    delete_matching(family, |flow| {
        !flow.is_translated()
            && flow.udp_port.is_some_and(|port| has_backend(flow.destination(), port))
    })
}

/// Deletes the UDP flows that DNAT leads to `backend`, and returns their number.
pub(crate) fn purge_redirected(backend: IpAddr) -> Result<usize, Error> {
    delete_matching(Family::of(backend), |flow| {
        flow.udp_port.is_some() && flow.reply_source() == backend
    })
}

/// Deletes the UDP flows that still reach Docker's routing mesh through a port that overrides it,
/// and returns their number.
pub(crate) fn purge_overridden(
    family: Family,
    mesh: &Mesh,
    ingress: &Network,
) -> Result<usize, Error> {
    let mut ports = Vec::new();
    for (&(protocol, port), published) in &mesh.ports {
        let is_overriding = published.overrides_docker && !published.backends.is_empty();
        if is_overriding && protocol == Protocol::Udp {
            ports.push(port);
        }
    }
    if ports.is_empty() {
        return Ok(0);
    }

    delete_matching(family, |flow| {
        let is_foreign = flow.udp_port.is_some_and(|port| ports.contains(&port))
            && ingress.subnet_of(flow.reply_source()).is_none();
        // An address is local if it can be bound.
        is_foreign && UdpSocket::bind((flow.destination(), 0)).is_ok()
    })
}

pub(crate) fn observe_flows(family: Family) -> Result<Vec<Flow>, Error> {
    // A dump walks the hash table of the whole kernel, however few flows the namespace has.
    let count = std::fs::read_to_string("/proc/sys/net/netfilter/nf_conntrack_count");
    if count.is_ok_and(|count| count.trim() == "0") {
        return Ok(Vec::new());
    }

    let (_, flows) = list_flows(family)?;
    Ok(flows)
}

/// Returns the number of the flows that still existed.
pub(crate) fn delete_flows(flows: &[Flow]) -> Result<usize, Error> {
    if flows.is_empty() {
        return Ok(0);
    }

    let socket = open_socket()?;
    let mut purged = 0;
    for flow in flows {
        let existed = change_flow(&socket, Family::of(flow.source()), DELETE, &flow.tuple)
            .map_err(|source| Error::Conntrack { action: "delete", source })?;
        purged += usize::from(existed);
    }
    Ok(purged)
}

fn delete_matching(family: Family, is_stale: impl Fn(&Flow) -> bool) -> Result<usize, Error> {
    let mut flows = observe_flows(family)?;
    flows.retain(is_stale);
    delete_flows(&flows)
}

fn list_flows(family: Family) -> Result<(Socket, Vec<Flow>), Error> {
    let socket = open_socket()?;
    let flows =
        dump(&socket, family).map_err(|source| Error::Conntrack { action: "list", source })?;
    Ok((socket, flows))
}

fn open_socket() -> Result<Socket, Error> {
    let failed = |source| Error::Conntrack { action: "open", source };
    let socket = Socket::new(NETLINK_NETFILTER).map_err(failed)?;
    socket.bind_auto().map_err(failed)?;
    Ok(socket)
}

fn dump(socket: &Socket, family: Family) -> io::Result<Vec<Flow>> {
    send(socket, family, GET, REQUEST_DUMP, &[])?;

    let mut flows = Vec::new();
    loop {
        let (packet, _) = socket.recv_from_full()?;
        for (kind, body) in messages(&packet) {
            match kind {
                // A dump that fails in the middle has its error in the last message.
                NLMSG_DONE => return check(body).map(|()| flows),
                NLMSG_ERROR => check(body)?,
                _ => flows.extend(body.get(4..).and_then(|flow| read_flow(family, flow))),
            }
        }
    }
}

/// Returns whether the flow still existed.
fn change_flow(
    socket: &Socket,
    family: Family,
    request: u16,
    attributes: &[u8],
) -> io::Result<bool> {
    send(socket, family, request, REQUEST_ACK, attributes)?;

    let (packet, _) = socket.recv_from_full()?;
    for (kind, body) in messages(&packet) {
        if kind == NLMSG_ERROR {
            match check(body) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
                other => other?,
            }
        }
    }
    Ok(true)
}

fn send(
    socket: &Socket,
    family: Family,
    kind: u16,
    flags: u16,
    attributes: &[u8],
) -> io::Result<()> {
    let family = match family {
        Family::V4 => nix::libc::AF_INET as u8,
        Family::V6 => nix::libc::AF_INET6 as u8,
    };

    let length = u32::try_from(HEADERS + attributes.len()).map_err(io::Error::other)?;
    let mut message = length.to_ne_bytes().to_vec();
    message.extend(kind.to_ne_bytes());
    message.extend(flags.to_ne_bytes());
    // The sequence number and port id stay zero, because only one request is in flight.
    message.extend([0; 8]);
    message.extend([family, 0, 0, 0]);
    message.extend(attributes);

    socket.send_to(&message, &netlink_sys::SocketAddr::new(0, 0), 0).map(drop)
}

/// The error of an NLMSG_ERROR message; zero is an acknowledgement.
fn check(body: &[u8]) -> io::Result<()> {
    match body.first_chunk::<4>().map(|bytes| i32::from_ne_bytes(*bytes)) {
        Some(0) => Ok(()),
        Some(code) => Err(io::Error::from_raw_os_error(-code)),
        None => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

fn read_flow(family: Family, bytes: &[u8]) -> Option<Flow> {
    let find = |bytes, expected| attributes(bytes).find(move |(kind, ..)| *kind == expected);

    let (_, _, original) = find(bytes, CTA_TUPLE_ORIG)?;
    let (_, whole, reply) = find(bytes, CTA_TUPLE_REPLY)?;
    let addresses = read_addresses(family, original)?;

    let protocol = find_attribute(find_attribute(original, CTA_TUPLE_PROTO)?, CTA_PROTO_NUM)?;
    let udp_port =
        if protocol == [Protocol::Udp.number()] { Some(addresses.1.port()) } else { None };

    let tcp_state = [CTA_PROTOINFO, CTA_PROTOINFO_TCP, CTA_PROTOINFO_TCP_STATE]
        .into_iter()
        .try_fold(bytes, |outer, kind| find(outer, kind).map(|(_, _, value)| value));
    let is_open_tcp =
        matches!(tcp_state, Some([TCP_CONNTRACK_SYN_RECV | TCP_CONNTRACK_ESTABLISHED]));

    let (_, _, status) = find(bytes, CTA_STATUS)?;
    let has_reply = status.last()? & IPS_SEEN_REPLY != 0;
    let mark = find(bytes, CTA_MARK)
        .and_then(|(_, _, mark)| mark.try_into().ok())
        .map_or(0, u32::from_be_bytes);

    Some(Flow {
        tuple: whole.to_vec(),
        original: addresses,
        reply: read_addresses(family, reply)?,
        udp_port,
        is_open_tcp,
        is_established_tcp: matches!(tcp_state, Some([TCP_CONNTRACK_ESTABLISHED])),
        has_reply,
        mark,
    })
}

/// Returns the source and the destination of a tuple. A protocol without ports has the port 0.
fn read_addresses(family: Family, tuple: &[u8]) -> Option<(SocketAddr, SocketAddr)> {
    let (source, destination) = if family == Family::V4 { CTA_IP_V4 } else { CTA_IP_V6 };
    Some((
        read_address(family, tuple, source, CTA_PROTO_SRC_PORT)?,
        read_address(family, tuple, destination, CTA_PROTO_DST_PORT)?,
    ))
}

fn read_address(family: Family, tuple: &[u8], ip_kind: u16, port_kind: u16) -> Option<SocketAddr> {
    let octets = find_attribute(find_attribute(tuple, CTA_TUPLE_IP)?, ip_kind)?;
    let ip = match family {
        Family::V4 => IpAddr::V4(Ipv4Addr::from(<[u8; 4]>::try_from(octets).ok()?)),
        Family::V6 => IpAddr::V6(Ipv6Addr::from(<[u8; 16]>::try_from(octets).ok()?)),
    };

    let port = match find_attribute(find_attribute(tuple, CTA_TUPLE_PROTO)?, port_kind) {
        Some(port) => u16::from_be_bytes(port.try_into().ok()?),
        None => 0,
    };
    Some(SocketAddr::new(ip, port))
}

#[cfg(test)]
mod tests {
    use nix::sched::{CloneFlags, unshare};
    use std::process::Command;

    use super::*;

    const SET_UP: &str = "ip link set lo up && PATH=$PATH:/usr/sbin nft 'add table ip test;
        add chain ip test output { type nat hook output priority 0; };
        add rule ip test output udp dport 9 dnat to numgen inc mod 2 map { 0 : 127.0.0.2, 1 : 127.0.0.3 }'";

    #[test]
    #[ignore = "needs root"]
    fn a_purge_spares_a_new_flow_from_the_port_of_a_stale_one() {
        let test = std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET).expect("a namespace (this test needs root)");
            assert!(Command::new("sh").args(["-c", SET_UP]).status().unwrap().success());
            let client = UdpSocket::bind("127.0.0.1:0").unwrap();
            client.send_to(b"old", "127.0.0.9:9").unwrap();
            let replace_flow = |_: &Flow| {
                assert_eq!(delete_matching(Family::V4, |_| true).unwrap(), 1);
                client.send_to(b"new", "127.0.0.9:9").unwrap();
                true
            };
            delete_matching(Family::V4, replace_flow).unwrap();
            Vec::from_iter(list_flows(Family::V4).unwrap().1.iter().map(|flow| flow.reply_source()))
        });
        assert_eq!(test.join().unwrap(), [IpAddr::from([127, 0, 0, 3])]);
    }
}
