//! Resolves a host name that the operator gives as the advertise address.
//!
//! Other nodes dial the name. This node also needs an IP address, because VXLAN and WireGuard take
//! no names.

use super::address::{self, Interface};
use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use tokio::{net::lookup_host, time::timeout};

/// The node loop waits for a lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Replaces the name in `NAME[:PORT]` with an IP address, and returns the name. An empty `addr`
/// stands for `default`.
///
/// IP addresses, interfaces and unknown names stay unchanged, so that validation treats them as
/// Docker does.
pub async fn replace_with_ip(
    addr: &mut String,
    default: &str,
    interfaces: &[Interface],
) -> Option<String> {
    let (name, port) = address::split(if addr.is_empty() { default } else { addr })?;
    // The resolver would accept a mistyped address such as `10.0.5`.
    let is_name = name.contains(char::is_alphabetic) && !name.contains(':') && name != "localhost";
    if !is_name || interfaces.iter().any(|interface| interface.name == name) {
        return None;
    }

    let resolved = lookup(name).await;
    let ip = match select_address(&resolved, interfaces) {
        Some(ip) => ip,
        None if resolved.is_empty() => return None,
        // Debian's `/etc/hosts` maps the host's own name to 127.0.1.1.
        None => address::system_address(interfaces).ok()?,
    };

    let name = name.to_owned();
    *addr = if port.is_empty() {
        ip.to_string()
    } else {
        SocketAddr::new(ip, port.parse().ok()?).to_string()
    };
    Some(name)
}

/// Returns no address if the lookup fails.
pub async fn lookup(name: &str) -> Vec<IpAddr> {
    let result = timeout(LOOKUP_TIMEOUT, lookup_host((name, 0))).await;
    match result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(addresses) => addresses.map(|addr| addr.ip()).collect(),
        Err(error) => {
            tracing::warn!(name, %error, "could not resolve the advertised host name");
            Vec::new()
        }
    }
}

/// Prefers local addresses, and then IPv4. The result does not depend on the order of the DNS
/// records.
pub fn select_address(resolved: &[IpAddr], interfaces: &[Interface]) -> Option<IpAddr> {
    resolved
        .iter()
        .copied()
        .filter(|ip| address::is_global_unicast(*ip))
        .min_by_key(|ip| (!address::is_local(*ip, interfaces), *ip))
}
