//! Finds the programs that answer on a port of this host.
//!
//! For example, nginx listens on `0.0.0.0:8080`, and a service is about to publish that port. The
//! socket table has the inode of nginx's socket, and one of its descriptors links to that inode.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::Ipv4Addr;

use swarm_types::PortProtocol;
use swarm_types::causes::{TAKEN_PORTS_MAX, TakenPort};

use crate::desired::Protocol;
use crate::port_reservation::reserve;
use crate::socket_table::{Listener, OWN_THREAD, list_listeners};

/// Returns the ports on which another program answers clients from outside, in the calling thread's
/// namespace. It omits a port about which the kernel tells nothing.
#[must_use]
pub fn observe_taken_ports(ports: &[(PortProtocol, u16)]) -> Vec<TakenPort> {
    let mut sockets = BTreeMap::new();
    for (api_protocol, protocol) in
        [(PortProtocol::Tcp, Protocol::Tcp), (PortProtocol::Udp, Protocol::Udp)]
    {
        if !ports.iter().any(|(wanted, _)| *wanted == api_protocol) {
            continue;
        }

        for Listener { address, inode } in
            list_listeners(OWN_THREAD.as_ref(), protocol).unwrap_or_default()
        {
            let key = (api_protocol, address.port());
            if !ports.contains(&key) || address.ip().is_loopback() {
                continue;
            }

            // The table does not say whether an IPv6 socket serves IPv4 too.
            let leaves_ipv4_free = address.is_ipv6()
                && reserve(protocol, Ipv4Addr::UNSPECIFIED.into(), address.port()).is_ok();
            if !leaves_ipv4_free {
                sockets.insert(key, inode);
            }
        }
    }

    let programs = name_programs(&sockets.values().copied().collect());
    let taken = sockets.into_iter().map(|((protocol, port), inode)| TakenPort {
        protocol,
        port,
        program: programs.get(&inode).cloned(),
    });
    taken.filter(|taken| !is_own(taken)).take(TAKEN_PORTS_MAX).collect()
}

/// The reservation of a UDP port looks like a listener. The agent may be another one of this host.
fn is_own(taken: &TakenPort) -> bool {
    match taken.program.as_deref() {
        Some("swarm-agent") => taken.protocol == PortProtocol::Udp,
        Some("swarm-proxy") => true,
        _ => false,
    }
}

/// Returns the name of a process for each socket. It skips a process that ends during the search.
fn name_programs(inodes: &BTreeSet<u64>) -> BTreeMap<u64, String> {
    let mut programs = BTreeMap::new();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        if programs.len() == inodes.len() {
            break;
        }

        let process = process.path();
        for descriptor in fs::read_dir(process.join("fd")).into_iter().flatten().flatten() {
            let target = fs::read_link(descriptor.path()).unwrap_or_default();
            if let Some(inode) = target.to_str().and_then(parse_socket_link)
                && inodes.contains(&inode)
                && let Ok(name) = fs::read_to_string(process.join("comm"))
            {
                programs.entry(inode).or_insert_with(|| name.trim_end().to_owned());
            }
        }
    }
    programs
}

fn parse_socket_link(target: &str) -> Option<u64> {
    target.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn only_a_listener_beyond_loopback_takes_a_port() {
        let open = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        let local = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let ports =
            [&open, &local].map(|socket| (PortProtocol::Tcp, socket.local_addr().unwrap().port()));
        let name = fs::read_to_string("/proc/self/comm").unwrap().trim_end().to_owned();

        let taken = observe_taken_ports(&ports);

        let (protocol, port) = ports[0];
        assert_eq!(taken, [TakenPort { protocol, port, program: Some(name) }]);
    }
}
