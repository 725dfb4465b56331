//! Reads the listening sockets of a network namespace from `/proc`.

use crate::desired::Protocol;
use std::{
    fs::File,
    io::{self, BufRead as _, BufReader},
    net::{IpAddr, SocketAddr},
    path::Path,
};

/// Stands for the namespace that the calling thread has entered.
pub(crate) const OWN_THREAD: &str = "/proc/thread-self";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Listener {
    pub address: SocketAddr,
    pub inode: u64,
}

/// Lists the listeners in the namespace of `process`, a directory in `/proc`. For TCP it blocks for
/// some milliseconds, because the kernel searches the connections of all namespaces.
pub fn list_listeners(process: &Path, protocol: Protocol) -> io::Result<Vec<Listener>> {
    let ipv4_table = File::open(process.join(format!("net/{protocol}")))?;
    // A kernel without IPv6 lacks this table.
    let ipv6_table =
        swarm_files::ignore_not_found(File::open(process.join(format!("net/{protocol}6"))))?;

    let mut found = Vec::new();
    for table in [ipv4_table].into_iter().chain(ipv6_table) {
        for line in BufReader::new(table).lines().skip(1) {
            match parse_listener(protocol, &line?) {
                Some(listener) => found.push(listener),
                // The kernel lists the listeners first, and many connections may follow.
                None if protocol == Protocol::Tcp => break,
                None => {}
            }
        }
    }
    Ok(found)
}

/// Counts the TCP sockets that listen or are connected in the namespace of `process`. That takes
/// microseconds.
pub fn count_tcp_sockets(process: &Path) -> io::Result<u64> {
    let ipv4 = std::fs::read_to_string(process.join("net/sockstat"))?;
    let ipv6 =
        swarm_files::ignore_not_found(std::fs::read_to_string(process.join("net/sockstat6")))?;

    let lines = ipv4.lines().chain(ipv6.iter().flat_map(|text| text.lines()));
    Ok(lines.filter_map(parse_tcp_count).sum())
}

/// Parses a line such as `TCP6: inuse 2`.
fn parse_tcp_count(line: &str) -> Option<u64> {
    match Vec::from_iter(line.split_whitespace())[..] {
        ["TCP:" | "TCP6:", "inuse", count, ..] => count.parse().ok(),
        _ => None,
    }
}

/// Parses a line of `/proc/net/{tcp,udp}[6]`. Returns `None` unless the socket is listening.
fn parse_listener(protocol: Protocol, line: &str) -> Option<Listener> {
    // `TCP_LISTEN`, or `TCP_CLOSE` for unconnected UDP sockets (net/tcp_states.h).
    let listens = if protocol == Protocol::Tcp { "0A" } else { "07" };
    let fields = Vec::from_iter(line.split_whitespace());
    let [_, own, _, state, _, _, _, _, _, inode, ..] = fields[..] else { return None };
    if state != listens {
        return None;
    }
    let (address, port) = own.split_once(':')?;

    // The address consists of 32-bit words in host byte order.
    let words: Vec<_> = (0..address.len())
        .step_by(8)
        .map(|at| u32::from_str_radix(address.get(at..at + 8)?, 16).ok())
        .collect::<Option<_>>()?;
    let bytes: Vec<u8> = words.into_iter().flat_map(u32::to_ne_bytes).collect();
    let address = match <[u8; 4]>::try_from(bytes.as_slice()) {
        Ok(octets) => IpAddr::from(octets),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes.as_slice()).ok()?),
    };

    // An IPv6 socket may be bound to an IPv4-mapped address.
    let address = SocketAddr::new(address.to_canonical(), u16::from_str_radix(port, 16).ok()?);
    Some(Listener { address, inode: inode.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn a_listener_of_this_process_is_listed_and_counted() {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let process = Path::new("/proc/self");

        let listeners = list_listeners(process, Protocol::Tcp).unwrap();

        let address = socket.local_addr().unwrap();
        assert!(listeners.iter().any(|listener| listener.address == address), "{listeners:?}");
        assert!(count_tcp_sockets(process).unwrap() > 0);
    }
}
