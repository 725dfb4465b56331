//! Recognizes a private address that other hosts may be unable to reach.
//!
//! Example: a server at DigitalOcean has 203.0.113.5 and 10.19.0.5 on `eth0`, and 10.114.0.2 on
//! `eth1`. Only the provider's gateway reaches the *anchor address* 10.19.0.5. The other servers
//! reach 10.114.0.2.

use crate::is_public_address;
use std::net::IpAddr;

/// Whether `address` is a private IPv4 address beside a public one. `of_interface` are all
/// addresses of its interface.
///
/// Some providers put their real private network there, so a caller only prefers other addresses.
/// IPv6 does not count, because an ordinary LAN has public IPv6 beside its private addresses.
#[must_use]
pub fn may_be_anchor_address(
    address: IpAddr,
    of_interface: impl IntoIterator<Item = IpAddr>,
) -> bool {
    if address.is_ipv6() || is_public_address(address) {
        return false;
    }

    of_interface.into_iter().any(|other| other.is_ipv4() && is_public_address(other))
}
