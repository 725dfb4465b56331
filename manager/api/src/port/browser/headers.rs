//! Reads the headers of a browser and of the proxy.
//!
//! A browser sends its cookies to every port of a host, including the ports that services publish.
//! A session therefore has a second secret, the key, which the page keeps in the storage of its
//! origin.

use crate::{port::websocket::list_values, users::credentials::SessionProof};
use axum::body::Body;
use http::{HeaderMap, Request, header};
use std::net::IpAddr;
use swarm_protocol::Caller;
use swarm_store::Store;

const KEY_HEADER: &str = "x-swarm-session-key";
/// A page cannot add a header to a WebSocket, so it offers the key as a subprotocol.
const KEY_PROTOCOL_PREFIX: &str = "key.";

/// A cookie without a key counts as no credential.
pub(in crate::port) fn read_session(request: &Request<Body>) -> Option<SessionProof> {
    let headers = request.headers();
    let in_protocols = || {
        list_values(headers, header::SEC_WEBSOCKET_PROTOCOL, ',')
            .find_map(|name| name.strip_prefix(KEY_PROTOCOL_PREFIX))
    };
    let key =
        header_text(headers, KEY_HEADER).or_else(in_protocols).filter(|key| !key.is_empty())?;

    let name = cookie_name(request);
    let cookie = list_values(headers, header::COOKIE, ';')
        .find_map(|cookie| cookie.strip_prefix(&name)?.strip_prefix('='));
    Some(SessionProof::of_session(key, cookie.unwrap_or_default()))
}

/// The name has the port, so that two tunnels on `localhost` keep their own sessions.
pub(super) fn cookie_name(request: &Request<Body>) -> String {
    let port =
        authority(request).and_then(|authority| authority.rsplit_once(':')?.1.parse::<u16>().ok());
    format!("__Host-swarm-session-{}", port.unwrap_or(443))
}

/// A browser presents its certificate and its cookies for the requests of other pages too. With
/// `needs_origin`, a write or an upgrade must name its origin.
pub(in crate::port) fn is_cross_origin(request: &Request<Body>, needs_origin: bool) -> bool {
    let headers = request.headers();
    let is_foreign = match headers.get(header::ORIGIN) {
        Some(origin) => authority(request)
            .is_none_or(|own| origin.as_bytes().strip_prefix(b"https://") != Some(own.as_bytes())),
        None => {
            let is_write_or_upgrade =
                !request.method().is_safe() || headers.contains_key(header::UPGRADE);
            needs_origin && is_write_or_upgrade
        }
    };

    is_foreign || matches!(header_text(headers, "sec-fetch-site"), Some("cross-site" | "same-site"))
}

pub(in crate::port) fn is_from_browser(request: &Request<Body>) -> bool {
    request.uri().path() == super::session::SESSION_PATH
        || ["sec-fetch-site", "origin"].iter().any(|name| request.headers().contains_key(*name))
}

/// Adds the address that a proxy reports to the name of the caller. A proxy has no credential, so
/// the report decides nothing.
pub(in crate::port) fn name_forwarded_caller(
    store: &Store,
    peer: &Caller,
    headers: &HeaderMap,
) -> Option<Caller> {
    let reported: IpAddr = header_text(headers, "x-real-ip")?.parse().ok()?;
    // The header counts only while the proxy serves the web UI.
    store.state().ui_host()?;

    Some(Caller::new(format!("{} for {reported}", peer.name())).on_connection(peer.connection))
}

fn authority(request: &Request<Body>) -> Option<&str> {
    request
        .uri()
        .authority()
        .map(|authority| authority.as_str())
        .or_else(|| header_text(request.headers(), "host"))
}

fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}
