//! Chooses the name with which a manager greets a mail server (RFC 5321, section 4.1.4).
//!
//! Example: the relay of Google Workspace ends the connection after `EHLO [127.0.0.1]` or
//! `EHLO localhost`, and other servers refuse a name without a domain, such as `h1`.

use lettre::transport::smtp::extension::ClientId;
use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};
use tokio::net::{UdpSocket, lookup_host};

/// Returns `hostname` if it has a domain, and otherwise this host's address towards the server.
pub(super) async fn choose_client_id(hostname: &str, server: (&str, u16)) -> io::Result<ClientId> {
    if is_qualified(hostname) {
        return Ok(ClientId::Domain(hostname.to_owned()));
    }

    // A host without IPv6 has no route to some addresses of the server.
    let mut last_error = io::Error::other("the server has no address");
    for address in lookup_host(server).await? {
        match observe_source_address(address).await {
            Ok(IpAddr::V4(source)) => return Ok(ClientId::Ipv4(source)),
            Ok(IpAddr::V6(source)) => return Ok(ClientId::Ipv6(source)),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

fn is_qualified(hostname: &str) -> bool {
    let Some((_, top_level)) = hostname.rsplit_once('.') else { return false };

    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let is_placeholder = hostname.starts_with("localhost.") || top_level == "localdomain";
    let is_address = top_level.bytes().all(|byte| byte.is_ascii_digit());
    hostname.split('.').all(is_label) && !is_placeholder && !is_address
}

/// Connecting a UDP socket selects the route, and sends nothing.
async fn observe_source_address(server: SocketAddr) -> io::Result<IpAddr> {
    let unspecified: IpAddr = match server {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };

    let socket = UdpSocket::bind((unspecified, 0)).await?;
    socket.connect(server).await?;
    Ok(socket.local_addr()?.ip())
}
