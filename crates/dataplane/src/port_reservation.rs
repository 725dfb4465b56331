//! Holding a port of the host, and who has one that cannot be held.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::sys::socket::{AddressFamily, SockFlag, SockType, SockaddrIn, SockaddrIn6, bind, setsockopt, socket, sockopt};

use crate::desired::{Family, Mesh, Protocol};
use crate::report::Report;
use crate::routes::unspecified;

/// The published ports of this host that are held, each by a socket that keeps others from taking it. SCTP ports are not
/// guarded: few kernels have it, and hosts hardly use it.
#[derive(Debug, Default)]
pub(crate) struct PortReservations(BTreeMap<(Family, Protocol, u16), Option<OwnedFd>>);

/// The published ports that could be had on the host's addresses of one kind.
#[derive(Debug, Default)]
pub(crate) struct OpenPorts {
    pub(crate) ports: BTreeSet<(Protocol, u16)>,
    /// Those of them that somebody else has on loopback addresses.
    pub(crate) not_on_loopback: BTreeSet<(Protocol, u16)>,
}

impl PortReservations {
    /// Holds exactly the ports that are published, on the host's addresses of one kind, and returns those that could be had.
    /// Runs in the host's namespace, one of whose addresses is `uplink`. A port somebody else has is named in the report; the
    /// others work.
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
                // What connections have is held as soon as that can be.
                None | Some((PortOwner::Connections, _)) => {}
                Some((PortOwner::Loopback, error)) => {
                    report.warnings.push(format!("published port {port}/{protocol} is not open on loopback addresses{how}: {error}"));
                    opened.not_on_loopback.insert((protocol, port));
                }
                // Without rules for it nothing comes in there.
                Some((PortOwner::Listener, error)) => {
                    report.warnings.push(format!("published port {port}/{protocol} cannot be opened{how}: {error}"));
                    continue;
                }
            }
            opened.ports.insert((protocol, port));
        }
        opened
    }

    /// Gives the ports on addresses of one kind back.
    pub(crate) fn close(&mut self, family: Family) {
        self.0.retain(|(of, ..), _| *of != family);
    }

    /// Gives all ports back.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

/// Who else has a port of the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PortOwner {
    /// Only connections that have it as their own end. They are tracked, and go on whatever is published.
    Connections,
    /// Somebody listens, for this host alone.
    Loopback,
    /// Somebody listens for others, or nobody knows.
    Listener,
}

/// Binds a port and does not listen: as long as no task is behind it, clients are refused and do not hang. SCTP is not bound.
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
            // The port of IPv4 is held by itself.
            setsockopt(&reserved, sockopt::Ipv6V6Only, &true)?;
            bind(reserved.as_raw_fd(), &SockaddrIn6::from(SocketAddrV6::new(address, port, 0, 0)))?;
            Ok(Some(reserved))
        }
    }
}

/// Who has a port that cannot be held on all addresses of the kind of `own`: an address of this host that only those listen on
/// who listen on all.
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

/// The addresses that somebody listens on at a port, in the calling thread's namespace.
fn listeners(protocol: Protocol, port: u16) -> io::Result<Vec<IpAddr>> {
    let mut found = Vec::new();
    // A socket for IPv6 may have an address of IPv4.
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
                // The kernel names those that listen first, and there may be very many connections.
                None if protocol == Protocol::Tcp => break,
                None => {}
            }
        }
    }
    Ok(found)
}

/// Where the socket of a line of `/proc/net/tcp` or one of its kin listens, if it does.
fn listener(protocol: Protocol, line: &str) -> Option<SocketAddr> {
    // `TCP_LISTEN`, and what sockets of UDP have that talk to nobody in particular: `TCP_CLOSE` (net/tcp_states.h).
    let listens = if protocol == Protocol::Tcp { "0A" } else { "07" };
    let mut words = line.split_whitespace().skip(1);
    let (own, state) = (words.next()?, words.nth(1)?);
    let (address, port) = own.split_once(':').filter(|_| state == listens)?;
    // Words of four bytes, each written as a number of this machine.
    let words: Vec<_> =
        (0..address.len()).step_by(8).map(|at| u32::from_str_radix(address.get(at..at + 8)?, 16).ok()).collect::<Option<_>>()?;
    let bytes: Vec<u8> = words.into_iter().flat_map(u32::to_ne_bytes).collect();
    let address = match <[u8; 4]>::try_from(bytes.as_slice()) {
        Ok(octets) => IpAddr::from(octets),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes.as_slice()).ok()?),
    };
    Some(SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?))
}
