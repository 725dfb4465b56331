//! Brings the head of a request into one form for routes, middlewares and tasks, and removes the
//! headers that end at the proxy.

use crate::client::ClientInfo;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri, Version, header, request::Parts};
use std::{
    borrow::Cow,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};
use swarm_routing::normalize_path;

static FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
static FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
static FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
static FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
static FORWARDED_SERVER: HeaderName = HeaderName::from_static("x-forwarded-server");
static REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// The messages are the text of a page with status 400.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidRequest {
    #[error("The request needs exactly one valid host.")]
    Host,
    #[error("The target of the request must be a path.")]
    Target,
    #[error("The only supported transfer encoding is chunked.")]
    TransferEncoding,
}

/// Leaves a normalized path as the target, one `Host` header and one `Cookie` header. Returns the
/// host, which HTTP/1.0 may leave empty.
pub(crate) fn normalize_request(parts: &mut Parts) -> Result<HeaderValue, InvalidRequest> {
    let host = find_host(parts).ok_or(InvalidRequest::Host)?;
    normalize_target(parts).ok_or(InvalidRequest::Target)?;

    let headers = &mut parts.headers;
    if headers.keys().any(is_hop_by_hop) {
        if tokens(headers, &header::TRANSFER_ENCODING).count() > 1 {
            return Err(InvalidRequest::TransferEncoding);
        }
        let accepts_trailers = has_token(headers, &header::TE, "trailers");
        let upgrade = if parts.version == Version::HTTP_11 { find_upgrade(headers) } else { None };

        remove_hop_by_hop(headers);
        if accepts_trailers {
            headers.insert(header::TE, HeaderValue::from_static("trailers"));
        }
        if let Some(protocol) = upgrade {
            headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
            headers.insert(header::UPGRADE, protocol);
        }
    }

    let has_several_cookie_headers = headers.get_all(header::COOKIE).iter().nth(1).is_some();
    if has_several_cookie_headers {
        headers.insert(header::COOKIE, join_values(headers.get_all(header::COOKIE), b"; "));
    }

    headers.insert(header::HOST, host.clone());
    Ok(host)
}

fn find_host(parts: &Parts) -> Option<HeaderValue> {
    let mut values = parts.headers.get_all(header::HOST).iter();
    let host = match (parts.uri.authority(), values.next()) {
        (Some(authority), _) => HeaderValue::from_str(authority.as_str()).ok()?,
        (None, Some(host)) => host.clone(),
        (None, None) if parts.version == Version::HTTP_10 => {
            return Some(HeaderValue::from_static(""));
        }
        (None, None) => return None,
    };

    let (name, port) = split_port(host.to_str().ok()?);
    let is_valid_name = match name.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?.parse::<std::net::Ipv6Addr>().is_ok(),
        None => name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_')),
    };

    let is_valid_port = port.bytes().all(|byte| byte.is_ascii_digit());
    let is_only_host = values.next().is_none();
    (is_valid_name && is_valid_port && is_only_host).then_some(host)
}

fn split_port(host: &str) -> (&str, &str) {
    // The colons of `[::1]` belong to the address.
    if host.ends_with(']') {
        return (host, "");
    }

    host.rsplit_once(':').unwrap_or((host, ""))
}

fn normalize_target(parts: &mut Parts) -> Option<()> {
    if parts.method == Method::CONNECT || !parts.uri.path().starts_with('/') {
        return None;
    }

    let target = parts.uri.path_and_query()?;
    let path: Cow<'_, str> = normalize_path(target.path());
    if path != target.path() || !target.as_str().starts_with('/') {
        let normalized = match target.query() {
            Some(query) => format!("{path}?{query}"),
            None => path.to_string(),
        };
        parts.uri = Uri::try_from(normalized).ok()?;
    } else if parts.uri.authority().is_some() {
        parts.uri = target.clone().into();
    }

    Some(())
}

/// Ignores an upgrade to another form of HTTP, because the requests in that tunnel would skip
/// routes and middlewares.
fn find_upgrade(headers: &HeaderMap) -> Option<HeaderValue> {
    let protocol = headers.get(header::UPGRADE)?;
    let is_http = |token: &[u8]| {
        ["h2", "http", "tls"].iter().any(|prefix| starts_with_ignore_case(token, prefix))
    };

    let is_requested = has_token(headers, &header::CONNECTION, "upgrade");
    if !is_requested || tokens(headers, &header::UPGRADE).any(is_http) {
        return None;
    }

    Some(protocol.clone())
}

/// Keeps `Trailer`, because hyper sends only the trailers that it lists.
fn is_hop_by_hop(name: &HeaderName) -> bool {
    matches!(
        name.as_str(),
        "connection"
            | "keep-alive"
            | "proxy-connection"
            | "proxy-authenticate"
            | "proxy-authorization"
            | "te"
            | "transfer-encoding"
            | "upgrade"
    )
}

pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let mut names: Vec<_> = headers.keys().filter(|name| is_hop_by_hop(name)).cloned().collect();
    if names.contains(&header::TRANSFER_ENCODING) {
        names.push(header::CONTENT_LENGTH);
    }
    if names.contains(&header::CONNECTION) {
        let listed = tokens(headers, &header::CONNECTION)
            .filter(|token| !token.eq_ignore_ascii_case(b"keep-alive"));
        names.extend(listed.filter_map(|token| HeaderName::from_bytes(token).ok()));
    }

    for name in names {
        headers.remove(name);
    }
}

/// The values of the forwarding headers that all requests of a connection share.
pub(crate) struct ForwardingHeaders {
    pub client_ip: HeaderValue,
    pub server: HeaderValue,
}

impl ForwardingHeaders {
    /// Keeps the values of a trusted proxy, and replaces those of any other client.
    pub(crate) fn add_to(&self, headers: &mut HeaderMap, client: &ClientInfo, host: &HeaderValue) {
        // CGI and its descendants read `_` as `-`. A trusted proxy passes such names on unchecked.
        let is_forged = |name: &&HeaderName| {
            is_forwarding_header(name.as_str())
                && (!client.is_trusted || name.as_str().contains('_'))
        };
        for name in Vec::from_iter(headers.keys().filter(is_forged).cloned()) {
            headers.remove(name);
        }

        let addresses = if client.is_trusted {
            join_values(headers.get_all(&FORWARDED_FOR).iter().chain([&self.client_ip]), b", ")
        } else {
            self.client_ip.clone()
        };
        headers.reserve(6);
        headers.insert(&FORWARDED_FOR, addresses);
        headers.entry(&FORWARDED_HOST).or_insert_with(|| host.clone());

        let own_scheme = HeaderValue::from_static(if client.is_tls { "https" } else { "http" });
        let scheme = headers.entry(&FORWARDED_PROTO).or_insert(own_scheme);
        let is_secure = *scheme == "https" || *scheme == "wss";
        let default_port = HeaderValue::from_static(if is_secure { "443" } else { "80" });
        let port = host.to_str().ok().and_then(|host| split_port(host).1.parse::<u16>().ok());
        headers
            .entry(&FORWARDED_PORT)
            .or_insert_with(|| port.map_or(default_port, HeaderValue::from));

        headers.insert(&FORWARDED_SERVER, self.server.clone());
        headers.entry(&REAL_IP).or_insert_with(|| self.client_ip.clone());
    }
}

/// Follows `X-Forwarded-For` back from a trusted peer to the first untrusted address, because the
/// client wrote the entries before that.
///
/// An unreadable entry counts as 0.0.0.0, so the client does not get the rights of a proxy.
pub(crate) fn find_origin(
    headers: &HeaderMap,
    peer: IpAddr,
    is_trusted: impl Fn(IpAddr) -> bool,
) -> IpAddr {
    let parse = |entry| {
        let text = std::str::from_utf8(entry).unwrap_or_default();
        let address =
            text.parse().or_else(|_| text.parse::<SocketAddr>().map(|socket| socket.ip()));
        address.map_or(Ipv4Addr::UNSPECIFIED.into(), |address| address.to_canonical())
    };

    tokens(headers, &FORWARDED_FOR)
        .map(parse)
        .reduce(|origin, hop| if is_trusted(hop) { origin } else { hop })
        .unwrap_or(peer)
}

fn is_forwarding_header(name: &str) -> bool {
    let bytes = name.bytes().map(|byte| if byte == b'_' { b'-' } else { byte });
    name == "forwarded"
        || ["x-forwarded-", "x-real-ip", "x-replaced-path"]
            .iter()
            .any(|prefix| bytes.clone().take(prefix.len()).eq(prefix.bytes()))
}

/// gRPC-Web is not gRPC: it works over HTTP/1.1.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    has_content_type(headers, "application/grpc")
        && !has_content_type(headers, "application/grpc-web")
}

/// With these schemes a task may grant the user's rights to all later requests of the connection.
pub(crate) fn authenticates_connection(headers: &HeaderMap) -> bool {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    values.any(|value| {
        ["ntlm", "negotiate"].iter().any(|scheme| starts_with_ignore_case(value.as_bytes(), scheme))
    })
}

pub(crate) fn has_content_type(headers: &HeaderMap, prefix: &str) -> bool {
    headers
        .get(header::CONTENT_TYPE)
        .is_some_and(|value| starts_with_ignore_case(value.as_bytes(), prefix))
}

pub(crate) fn find_cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a [u8]> {
    let mut cookies = headers.get(header::COOKIE)?.as_bytes().split(|byte| *byte == b';');
    cookies.find_map(|cookie| cookie.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="))
}

fn starts_with_ignore_case(bytes: &[u8], prefix: &str) -> bool {
    bytes.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix.as_bytes()))
}

fn has_token(headers: &HeaderMap, name: &HeaderName, token: &str) -> bool {
    tokens(headers, name).any(|candidate| candidate.eq_ignore_ascii_case(token.as_bytes()))
}

fn tokens<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    headers
        .get_all(name)
        .into_iter()
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b','))
        .map(<[u8]>::trim_ascii)
}

fn join_values<'a>(
    values: impl IntoIterator<Item = &'a HeaderValue>,
    separator: &[u8],
) -> HeaderValue {
    let values: Vec<_> = values.into_iter().map(HeaderValue::as_bytes).collect();
    HeaderValue::try_from(values.join(separator))
        .expect("valid values and a separator form a valid value")
}
