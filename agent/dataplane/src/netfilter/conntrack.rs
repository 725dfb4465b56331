//! Counts, marks and deletes conntrack entries over ctnetlink, in the calling thread's namespace.
//!
//! A NATed flow keeps its backend for as long as the kernel tracks it. For a UDP client that reuses
//! its source port this is forever, even after the backend is removed. An unanswered SYN is tracked
//! for two minutes, and captures the next connection from its source port. Likewise, a flow that
//! started without a backend stays untranslated after one appears.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use ipnet::IpNet;
use netlink_sys::{Socket, SocketAddr, protocols::NETLINK_NETFILTER};

use crate::desired::{Family, Mesh, Network, Protocol, StaleFlows};
use crate::error::Error;
use crate::names::{FOREIGN_CLIENT_MARK, FOREIGN_SERVER_MARK};
use crate::netlink::{attributes, messages};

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
const CTA_PROTO_DST_PORT: u16 = 3;
const CTA_PROTOINFO: u16 = 4;
const CTA_PROTOINFO_TCP: u16 = 1;
const CTA_PROTOINFO_TCP_STATE: u16 = 1;
const TCP_CONNTRACK_SYN_RECV: u8 = 2;
const TCP_CONNTRACK_ESTABLISHED: u8 = 3;
/// The source and destination attributes.
const CTA_IP_V4: (u16, u16) = (1, 2);
const CTA_IP_V6: (u16, u16) = (3, 4);

struct Flow {
    /// The raw `CTA_TUPLE_REPLY` attribute, which identifies the flow. The original tuple lacks the
    /// backend, so it also matches the client's next connection from the same port.
    tuple: Vec<u8>,
    source: IpAddr,
    destination: IpAddr,
    /// The destination port, if the flow is UDP.
    udp_port: Option<u16>,
    /// Differs from `destination` after DNAT.
    reply_source: IpAddr,
    /// Whether the flow is a TCP connection that the server has accepted and neither side has
    /// closed.
    is_open_tcp: bool,
    has_reply: bool,
    mark: u32,
}

/// Fails if the kernel lacks ctnetlink.
pub(crate) fn check_support() -> Result<(), Error> {
    list_flows(Family::V4).map(drop)
}

pub(crate) fn count_open_tcp(sources: IpNet, destination: IpAddr) -> Result<usize, Error> {
    let (_, flows) = list_flows(Family::of(destination))?;
    let is_counted = |flow: &&Flow| {
        flow.is_open_tcp && flow.destination == destination && sources.contains(&flow.source)
    };
    Ok(flows.iter().filter(is_counted).count())
}

/// Deletes the DNATed flows whose backend is gone or avoided, and returns their number.
pub(crate) fn purge(family: Family, network: &Network) -> Result<usize, Error> {
    let is_stale = |flow: &Flow| match network.stale_flows_to(flow.reply_source) {
        Some(StaleFlows::All) => true,
        Some(StaleFlows::Unconnected) => !flow.has_reply || flow.udp_port.is_some(),
        None => false,
    };

    delete_matching(family, |flow| {
        let is_translated = flow.destination != flow.reply_source;
        let has_foreign_server = flow.mark & FOREIGN_SERVER_MARK != 0;
        is_translated && !has_foreign_server && is_stale(flow)
    })
}

/// Marks the host's flows with machines in the subnets of a new ingress network, which has no flows
/// of its own yet; see `mesh_marks`.
pub(crate) fn mark_foreign(family: Family, ingress: &Network) -> Result<(), Error> {
    let (socket, flows) = list_flows(family)?;
    for flow in flows {
        let is_translated = flow.destination != flow.reply_source;
        let mut mark = flow.mark;
        if ingress.subnet_of(flow.source).is_some() {
            mark |= FOREIGN_CLIENT_MARK;
        }
        if is_translated && ingress.subnet_of(flow.reply_source).is_some() {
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
        let is_translated = flow.destination != flow.reply_source;
        !is_translated && flow.udp_port.is_some_and(|port| has_backend(flow.destination, port))
    })
}

/// Deletes the UDP flows that DNAT leads to `backend`, and returns their number.
pub(crate) fn purge_redirected(backend: IpAddr) -> Result<usize, Error> {
    delete_matching(Family::of(backend), |flow| {
        flow.udp_port.is_some() && flow.reply_source == backend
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
            && ingress.subnet_of(flow.reply_source).is_none();
        // An address is local if it can be bound.
        is_foreign && UdpSocket::bind((flow.destination, 0)).is_ok()
    })
}

fn list_flows(family: Family) -> Result<(Socket, Vec<Flow>), Error> {
    let failed = |action| move |source| Error::Conntrack { action, source };
    let mut socket = Socket::new(NETLINK_NETFILTER).map_err(failed("open"))?;
    socket.bind_auto().map_err(failed("open"))?;

    let flows = dump(&socket, family).map_err(failed("list"))?;
    Ok((socket, flows))
}

fn delete_matching(family: Family, is_stale: impl Fn(&Flow) -> bool) -> Result<usize, Error> {
    // A dump walks the hash table of the whole kernel, however few flows the namespace has.
    let count = std::fs::read_to_string("/proc/sys/net/netfilter/nf_conntrack_count");
    if count.is_ok_and(|count| count.trim() == "0") {
        return Ok(0);
    }

    let (socket, flows) = list_flows(family)?;
    let mut purged = 0;
    for flow in flows.iter().filter(|flow| is_stale(flow)) {
        let existed = change_flow(&socket, family, DELETE, &flow.tuple)
            .map_err(|source| Error::Conntrack { action: "delete", source })?;
        purged += usize::from(existed);
    }
    Ok(purged)
}

fn dump(socket: &Socket, family: Family) -> io::Result<Vec<Flow>> {
    send(socket, family, GET, REQUEST_DUMP, &[])?;

    let mut flows = Vec::new();
    loop {
        let (packet, _) = socket.recv_from_full()?;
        for (kind, body) in messages(&packet) {
            match kind {
                NLMSG_DONE => return Ok(flows),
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

    socket.send_to(&message, &SocketAddr::new(0, 0), 0).map(drop)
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
    let (source_kind, destination_kind) = if family == Family::V4 { CTA_IP_V4 } else { CTA_IP_V6 };
    let find = |bytes, expected| attributes(bytes).find(move |(kind, ..)| *kind == expected);
    let address = |tuple, expected| {
        let (_, _, ip) = find(tuple, CTA_TUPLE_IP)?;
        let (_, _, value) = find(ip, expected)?;
        match family {
            Family::V4 => Some(IpAddr::V4(Ipv4Addr::from(<[u8; 4]>::try_from(value).ok()?))),
            Family::V6 => Some(IpAddr::V6(Ipv6Addr::from(<[u8; 16]>::try_from(value).ok()?))),
        }
    };

    let (_, _, original) = find(bytes, CTA_TUPLE_ORIG)?;
    let (_, whole, reply) = find(bytes, CTA_TUPLE_REPLY)?;
    let source = address(original, source_kind)?;
    let destination = address(original, destination_kind)?;
    let reply_source = address(reply, source_kind)?;

    let udp_port = find(original, CTA_TUPLE_PROTO).and_then(|(_, _, protocol)| {
        let (_, _, number) = find(protocol, CTA_PROTO_NUM)?;
        let (_, _, port) = find(protocol, CTA_PROTO_DST_PORT)?;
        if number != [Protocol::Udp.number()] {
            return None;
        }
        Some(u16::from_be_bytes(port.try_into().ok()?))
    });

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
        source,
        destination,
        udp_port,
        reply_source,
        is_open_tcp,
        has_reply,
        mark,
    })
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
            Vec::from_iter(list_flows(Family::V4).unwrap().1.iter().map(|flow| flow.reply_source))
        });
        assert_eq!(test.join().unwrap(), [IpAddr::from([127, 0, 0, 3])]);
    }
}
