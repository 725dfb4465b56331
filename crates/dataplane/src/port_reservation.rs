//! Reserves the published ports on the host, and decides what happens when a port is already in use.
//!
//! If another process listens on the port, this node does not publish it, reports a warning and retries in later passes. A listener on
//! loopback blocks only the loopback addresses, and an outgoing connection blocks nothing.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::sys::socket::{AddressFamily, SockFlag, SockType, SockaddrIn, SockaddrIn6, bind, setsockopt, socket, sockopt};

use crate::desired::{Family, Mesh, Protocol};
use crate::report::Report;
use crate::routes::unspecified;

/// One bound socket per published port keeps other processes from taking it. SCTP ports are not reserved, because SCTP is rare.
#[derive(Debug, Default)]
pub(crate) struct PortReservations(BTreeMap<(Family, Protocol, u16), Option<OwnedFd>>);

/// The ports that can be published in one address family.
#[derive(Debug, Default)]
pub(crate) struct OpenPorts {
    pub(crate) ports: BTreeSet<(Protocol, u16)>,
    /// The subset that another process uses on loopback addresses.
    pub(crate) not_on_loopback: BTreeSet<(Protocol, u16)>,
}

impl PortReservations {
    /// Reserves exactly the published ports and returns the usable ones. Runs in the host namespace, which has the address `uplink`.
    pub(crate) fn ensure(&mut self, family: Family, uplink: IpAddr, mesh: &Mesh, report: &mut Report) -> OpenPorts {
        let mut opened = OpenPorts::default();
        self.0.retain(|(of, protocol, port), _| *of != family || mesh.ports.contains_key(&(*protocol, *port)));
        for &(protocol, port) in mesh.ports.keys() {
            let other = match self.0.entry((family, protocol, port)) {
                Entry::Occupied(_) => None,
                Entry::Vacant(free) => match reserve(protocol, unspecified(family), port) {
                    Ok(reserved) => {
                        free.insert(reserved);
                        None
                    }
                    Err(error) => Some((find_owner(protocol, uplink, port), error)),
                },
            };
            let how = if family == Family::V6 { " over IPv6" } else { "" };
            match other {
                // A later pass reserves the port after the connections have closed.
                None | Some((PortOwner::Connections, _)) => {}
                Some((PortOwner::Loopback, error)) => {
                    report.warnings.push(format!("published port {port}/{protocol} is not open on loopback addresses{how}: {error}"));
                    opened.not_on_loopback.insert((protocol, port));
                }
                // The port gets no rules, so its traffic is not forwarded to tasks.
                Some((PortOwner::Listener, error)) => {
                    report.warnings.push(format!("published port {port}/{protocol} cannot be opened{how}: {error}"));
                    continue;
                }
            }
            opened.ports.insert((protocol, port));
        }
        opened
    }

    pub(crate) fn close(&mut self, family: Family) {
        self.0.retain(|(of, ..), _| *of != family);
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PortOwner {
    /// Only connections use it as their local port. They are in conntrack, so publishing the port does not affect them.
    Connections,
    /// A process listens on loopback addresses only.
    Loopback,
    /// A process listens on other addresses, or the owner is unknown.
    Listener,
}

/// Binds a port without listening, so that clients are refused and do not hang while the port has no backend.
fn reserve(protocol: Protocol, address: IpAddr, port: u16) -> io::Result<Option<OwnedFd>> {
    let kind = match protocol {
        Protocol::Tcp => SockType::Stream,
        Protocol::Udp => SockType::Datagram,
        Protocol::Sctp => return Ok(None),
    };
    match address {
        IpAddr::V4(address) => {
            let reserved = socket(AddressFamily::Inet, kind, SockFlag::SOCK_CLOEXEC, None)?;
            let [a, b, c, d] = address.octets();
            bind(reserved.as_raw_fd(), &SockaddrIn::new(a, b, c, d, port))?;
            Ok(Some(reserved))
        }
        IpAddr::V6(address) => {
            let reserved = socket(AddressFamily::Inet6, kind, SockFlag::SOCK_CLOEXEC, None)?;
            // The IPv4 port has its own reservation.
            setsockopt(&reserved, sockopt::Ipv6V6Only, &true)?;
            bind(reserved.as_raw_fd(), &SockaddrIn6::from(SocketAddrV6::new(address, port, 0, 0)))?;
            Ok(Some(reserved))
        }
    }
}

/// Classifies the owner of a port that could not be reserved. `own` is a host address that only wildcard listeners cover.
fn find_owner(protocol: Protocol, own: IpAddr, port: u16) -> PortOwner {
    if reserve(protocol, own, port).is_err() {
        return PortOwner::Listener;
    }
    let Ok(mut addresses) = listeners(protocol, port) else { return PortOwner::Listener };
    addresses.retain(|address| Family::of(*address) == Family::of(own));
    match addresses.iter().all(IpAddr::is_loopback) {
        _ if addresses.is_empty() => PortOwner::Connections,
        true => PortOwner::Loopback,
        false => PortOwner::Listener,
    }
}

/// Returns the addresses that have a listener on `port` in the calling thread's namespace.
fn listeners(protocol: Protocol, port: u16) -> io::Result<Vec<IpAddr>> {
    let mut found = Vec::new();
    // An IPv6 socket may be bound to an IPv4-mapped address.
    for table in [protocol.to_string(), format!("{protocol}6")] {
        let sockets = match File::open(format!("/proc/thread-self/net/{table}")) {
            Ok(sockets) => BufReader::new(sockets),
            // A kernel without IPv6.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        for line in sockets.lines().skip(1) {
            match listener(protocol, &line?) {
                Some(own) if own.port() == port => found.push(own.ip().to_canonical()),
                Some(_) => {}
                // The kernel lists the listeners first, and many connections may follow.
                None if protocol == Protocol::Tcp => break,
                None => {}
            }
        }
    }
    Ok(found)
}

/// Parses a line of `/proc/net/{tcp,udp}[6]` and returns the local address if the socket is listening.
fn listener(protocol: Protocol, line: &str) -> Option<SocketAddr> {
    // `TCP_LISTEN`, or `TCP_CLOSE` for unconnected UDP sockets (net/tcp_states.h).
    let listens = if protocol == Protocol::Tcp { "0A" } else { "07" };
    let mut words = line.split_whitespace().skip(1);
    let (own, state) = (words.next()?, words.nth(1)?);
    let (address, port) = own.split_once(':').filter(|_| state == listens)?;
    // The address consists of 32-bit words in host byte order.
    let words: Vec<_> =
        (0..address.len()).step_by(8).map(|at| u32::from_str_radix(address.get(at..at + 8)?, 16).ok()).collect::<Option<_>>()?;
    let bytes: Vec<u8> = words.into_iter().flat_map(u32::to_ne_bytes).collect();
    let address = match <[u8; 4]>::try_from(bytes.as_slice()) {
        Ok(octets) => IpAddr::from(octets),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes.as_slice()).ok()?),
    };
    Some(SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?))
}
