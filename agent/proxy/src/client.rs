//! Describes the client of a request.

use std::net::{IpAddr, Ipv6Addr};

#[derive(Debug, Clone, Copy)]
pub(crate) struct ClientInfo {
    /// The TCP peer, the source in its PROXY header, or the client that a trusted proxy names.
    /// Never an IPv4-mapped address.
    pub origin: IpAddr,
    pub is_tls: bool,
    /// Whether the request comes from a trusted proxy.
    pub is_trusted: bool,
}

/// Returns the address under which limits count a client. One IPv6 subscriber has a whole /64.
pub(crate) fn limit_key(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & (u128::MAX << 64)).into(),
        ip @ IpAddr::V4(_) => ip,
    }
}
