//! Holding a port of the host, and who has one that cannot be held.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::sys::socket::{AddressFamily, SockFlag, SockType, SockaddrIn, SockaddrIn6, bind, setsockopt, socket, sockopt};

use crate::desired::{Family, Protocol};

/// Who else has a port of the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Holder {
    /// Only connections that have it as their own end. They are tracked, and go on whatever is published.
    Connections,
    /// Somebody listens, for this host alone.
    Loopback,
    /// Somebody listens for others, or nobody knows.
    Listener,
}

/// Binds a port and does not listen: as long as no task is behind it, clients are refused and do not hang. SCTP is not bound.
pub(crate) fn hold(protocol: Protocol, address: IpAddr, port: u16) -> io::Result<Option<OwnedFd>> {
    let kind = match protocol {
        Protocol::Tcp => SockType::Stream,
        Protocol::Udp => SockType::Datagram,
        Protocol::Sctp => return Ok(None),
    };
    match address {
        IpAddr::V4(address) => {
            let held = socket(AddressFamily::Inet, kind, SockFlag::SOCK_CLOEXEC, None)?;
            let [a, b, c, d] = address.octets();
            bind(held.as_raw_fd(), &SockaddrIn::new(a, b, c, d, port))?;
            Ok(Some(held))
        }
        IpAddr::V6(address) => {
            let held = socket(AddressFamily::Inet6, kind, SockFlag::SOCK_CLOEXEC, None)?;
            // The port of IPv4 is held by itself.
            setsockopt(&held, sockopt::Ipv6V6Only, &true)?;
            bind(held.as_raw_fd(), &SockaddrIn6::from(SocketAddrV6::new(address, port, 0, 0)))?;
            Ok(Some(held))
        }
    }
}

/// All addresses of one kind.
pub(crate) fn unspecified(family: Family) -> IpAddr {
    match family {
        Family::V4 => Ipv4Addr::UNSPECIFIED.into(),
        Family::V6 => Ipv6Addr::UNSPECIFIED.into(),
    }
}

/// Who has a port that cannot be held on all addresses of the kind of `own`: an address of this host that only those listen on
/// who listen on all.
pub(crate) fn holder(protocol: Protocol, own: IpAddr, port: u16) -> Holder {
    if hold(protocol, own, port).is_err() {
        return Holder::Listener;
    }
    let Ok(mut addresses) = listeners(protocol, port) else { return Holder::Listener };
    addresses.retain(|address| Family::of(*address) == Family::of(own));
    match addresses.iter().all(IpAddr::is_loopback) {
        _ if addresses.is_empty() => Holder::Connections,
        true => Holder::Loopback,
        false => Holder::Listener,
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
