//! Describes the client of a request.

use std::net::{IpAddr, Ipv6Addr};

#[derive(Debug, Clone, Copy)]
pub(crate) struct ClientInfo {
    /// The TCP peer, or the source in its PROXY header. Never an IPv4-mapped address.
    pub ip: IpAddr,
    pub is_tls: bool,
    /// Whether `ip` is a trusted proxy.
    pub is_trusted: bool,
    /// The port that accepted the connection.
    pub port: u16,
    pub https_port: u16,
}

/// Returns the address under which limits count a client. One IPv6 subscriber has a whole /64.
pub(crate) fn limit_key(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & (u128::MAX << 64)).into(),
        ip @ IpAddr::V4(_) => ip,
    }
}
