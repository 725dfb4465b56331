//! Forwards a request to a backend, including protocol upgrades.

use super::{
    reply::{self, Body},
    target::{BackendUri, is_raw_stream},
};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Version, header,
};
use http_body_util::BodyExt as _;
use hyper::{body::Incoming, upgrade};
use swarm_backend::{BackendError, ByteStream, Endpoint};
use swarm_rpc::exec_stream::splice;

/// An upgrade request keeps `Connection` and `Upgrade`.
const HOP_BY_HOP_HEADERS: [HeaderName; 6] = [
    header::CONNECTION,
    header::UPGRADE,
    header::TRANSFER_ENCODING,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    // The gateway sends "100 Continue" itself when the backend reads the body.
    header::EXPECT,
];

/// Streams a request over a connection. After a `101`, spawns the copy loop. Dropping the future
/// closes the connection.
pub(crate) async fn forward_on(
    endpoint: &Endpoint,
    stream: Box<dyn ByteStream>,
    mut request: Request<Incoming>,
    uri: BackendUri,
) -> Result<Response<Body>, BackendError> {
    // `request_reader` made this request a `CONNECT`. The backend gets an upgrade, and the client
    // gets the `200` that it expects.
    let is_implicit_upgrade =
        request.method() == Method::CONNECT && is_raw_stream(request.uri().path());
    if is_implicit_upgrade {
        *request.method_mut() = Method::POST;
        request.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        request.headers_mut().insert(header::UPGRADE, HeaderValue::from_static("tcp"));
    }

    let client =
        if wants_upgrade(request.headers()) { Some(upgrade::on(&mut request)) } else { None };
    prepare_request(&mut request, uri, client.is_some());
    let mut response = swarm_backend::send_on(endpoint, stream, request).await?;

    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let server = upgrade::on(&mut response);
        if let Some(client) = client {
            tokio::spawn(splice(client, server));
        }
        if !is_implicit_upgrade {
            return Ok(response.map(|_| reply::empty()));
        }
        *response.status_mut() = StatusCode::OK;
        response.extensions_mut().clear();
    }

    if is_implicit_upgrade && response.status().is_success() {
        // A detached exec has an empty response, and its client must not reuse the connection.
        strip_hop_by_hop(response.headers_mut(), false);
        response.headers_mut().remove(header::CONTENT_LENGTH);
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        return Ok(response.map(|_| reply::empty()));
    }

    strip_hop_by_hop(response.headers_mut(), false);
    Ok(response.map(|body| body.boxed_unsync()))
}

pub(crate) fn prepare_request<B>(request: &mut Request<B>, uri: BackendUri, is_upgrade: bool) {
    strip_hop_by_hop(request.headers_mut(), is_upgrade);
    request.headers_mut().entry(header::HOST).or_insert(HeaderValue::from_static("docker"));
    uri.apply(request);
    *request.version_mut() = Version::HTTP_11;
}

fn wants_upgrade(headers: &HeaderMap) -> bool {
    headers.contains_key(header::UPGRADE)
}

pub(crate) fn strip_hop_by_hop(headers: &mut HeaderMap, is_upgrade: bool) {
    let of_upgrade = |name: &HeaderName| *name == header::CONNECTION || *name == header::UPGRADE;
    for name in HOP_BY_HOP_HEADERS.iter().filter(|name| !(is_upgrade && of_upgrade(name))) {
        headers.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hop_by_hop_headers_are_stripped() {
        let headers = || {
            let mut headers = HeaderMap::new();
            for name in ["connection", "upgrade", "transfer-encoding", "expect", "x-registry-auth"]
            {
                headers.insert(name, HeaderValue::from_static("x"));
            }
            headers
        };
        let kept = |is_upgrade| {
            let mut headers = headers();
            strip_hop_by_hop(&mut headers, is_upgrade);
            headers.keys().map(HeaderName::to_string).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(kept(false), "x-registry-auth");
        assert_eq!(kept(true), "connection upgrade x-registry-auth");
    }
}
