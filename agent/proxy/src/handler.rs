//! Serves one request: answers an ACME challenge, or finds the route and passes the request to a
//! task.

use crate::{
    body::{Body, plain_page},
    client::ClientInfo,
    exchange::{ClientConnection, Exchange, ResponseBody},
    fairness::{INLINE_STEPS, QUEUED_STEPS_MAX, RequestWork, measure_head, refuse_costly_request},
    headers,
    proxy::{Proxy, Snapshot},
    routes::ServedRoute,
    upstream::Upstream,
};
use bytes::Bytes;
use http::{
    HeaderValue, Method, Request, Response, StatusCode, Version, header, request::Parts,
    uri::PathAndQuery,
};
use std::{borrow::Cow, convert::Infallible, ops::ControlFlow, sync::Arc};
use swarm_protocol::proxy::Challenge;
use swarm_routing::{RequestHead, WorkMeter, normalize_host};

/// Reading and forwarding a large head is costly even without a rule.
const HEAD_BYTES_PER_STEP: usize = 4;

/// The route of a request, or a response of the proxy itself.
type RouteChoice = ControlFlow<Response<Body>, Arc<ServedRoute>>;

pub(crate) async fn handle(
    connection: Arc<ClientConnection>,
    request: Request<Body>,
) -> Result<Response<ResponseBody>, Infallible> {
    let ClientConnection { proxy, ip, is_tls, .. } = *connection;
    let is_http2 = request.version() == Version::HTTP_2;
    let is_head = request.method() == Method::HEAD;

    let snapshot = proxy.snapshot.load();
    let is_trusted = snapshot.trusts(ip);
    let origin = if is_trusted {
        headers::find_origin(request.headers(), ip, |hop| snapshot.trusts(hop))
    } else {
        ip
    };
    let client = ClientInfo { origin, is_tls, is_trusted };
    let mut exchange =
        Exchange::begin(connection, &request, origin, snapshot.config.spec.access_log);

    let (mut parts, body) = request.into_parts();
    let raw_target = parts.uri.path_and_query().cloned();
    let mut meter = WorkMeter::new(INLINE_STEPS);
    let mut route = match prepare_head(&exchange, &client, &mut parts) {
        ControlFlow::Break(response) => ControlFlow::Break(response),
        ControlFlow::Continue(()) => {
            find_route(&snapshot, &client, &mut parts, raw_target.as_ref(), &meter)
        }
    };
    // A long request must not keep an old configuration in memory.
    drop(snapshot);

    if meter.is_exhausted() {
        (route, parts) = Box::pin(find_route_in_queue(proxy, client, parts, raw_target)).await;
        meter = WorkMeter::new(INLINE_STEPS);
    }

    let is_upgrade = parts.headers.contains_key(header::UPGRADE);
    let mut response = match route {
        ControlFlow::Break(response) => response,
        ControlFlow::Continue(served) => {
            exchange.route = Some(Arc::clone(&served.metrics));
            serve_route(&served, Request::from_parts(parts, body), &client, &proxy.upstream, meter)
                .await
        }
    };

    if response.status() == StatusCode::SWITCHING_PROTOCOLS && is_upgrade {
        *exchange.connection.upgrade.lock() = Some(hyper::upgrade::on(&mut response));
    } else if response.status().is_informational() {
        response = plain_page(StatusCode::BAD_GATEWAY, "The service sent no valid response.");
    } else if !is_http2 && exchange.connection.draining.is_cancelled() {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    // hyper lowers the version for a client of HTTP/1.0.
    *response.version_mut() = if is_http2 { Version::HTTP_2 } else { Version::HTTP_11 };

    exchange.record_status(response.status());
    Ok(response
        .map(|body| ResponseBody { body: if is_head { Body::empty() } else { body }, exchange }))
}

/// Prepares the head for its route, or breaks with a response of the proxy itself.
fn prepare_head(
    exchange: &Exchange,
    client: &ClientInfo,
    parts: &mut Parts,
) -> ControlFlow<Response<Body>> {
    if !exchange.is_within_limits {
        return ControlFlow::Break(plain_page(
            StatusCode::TOO_MANY_REQUESTS,
            "Too many requests are in progress.",
        ));
    }

    let host = match headers::normalize_request(parts) {
        Ok(host) => host,
        Err(error) => {
            return ControlFlow::Break(plain_page(StatusCode::BAD_REQUEST, &error.to_string()));
        }
    };

    exchange.connection.forwarding.add_to(&mut parts.headers, client, &host);
    ControlFlow::Continue(())
}

fn read_host(parts: &Parts) -> Cow<'_, str> {
    normalize_host(parts.headers[header::HOST].to_str().expect("a prepared head has a valid host"))
}

/// The stack that has the host pays, because the route is not known yet.
async fn find_route_in_queue(
    proxy: &'static Proxy,
    client: ClientInfo,
    mut parts: Parts,
    raw_target: Option<PathAndQuery>,
) -> (RouteChoice, Parts) {
    let stack = proxy
        .snapshot
        .load()
        .routes
        .table
        .find_by_host(client.is_tls, &read_host(&parts))
        .map(|served| Arc::clone(&served.stack));
    let queue = &stack.as_ref().unwrap_or(&proxy.unrouted_share).matching;

    let search = move || {
        let meter = WorkMeter::new(QUEUED_STEPS_MAX);
        let route = find_route(
            &proxy.snapshot.load_full(),
            &client,
            &mut parts,
            raw_target.as_ref(),
            &meter,
        );
        if meter.is_exhausted() {
            (ControlFlow::Break(refuse_costly_request()), parts)
        } else {
            (route, parts)
        }
    };

    let _turn = queue.lock_client(client.origin).await;
    queue.run(search).await
}

/// Leaves the head unchanged if it exhausts the meter.
fn find_route(
    snapshot: &Snapshot,
    client: &ClientInfo,
    parts: &mut Parts,
    raw_target: Option<&PathAndQuery>,
    meter: &WorkMeter,
) -> RouteChoice {
    let head_steps = measure_head(parts) / HEAD_BYTES_PER_STEP;
    let path_steps = raw_target.map_or(0, |target| target.path().len());
    if !meter.charge(head_steps + path_steps) {
        return ControlFlow::Break(refuse_costly_request());
    }

    let host = read_host(parts);
    if let Some(response) = answer_challenge(snapshot, &host, parts.uri.path()) {
        return ControlFlow::Break(response);
    }

    let head =
        RequestHead { is_tls: client.is_tls, host: &host, client: client.origin, parts, meter };
    let Some(served) = snapshot.routes.table.find(&head) else {
        return ControlFlow::Break(plain_page(
            StatusCode::NOT_FOUND,
            "No route matches this request.",
        ));
    };

    // The route passes on the path as the client sent it, but the rules saw the normalized one.
    if let Some(target) = raw_target
        && served.route.keeps_path
        && target.path() != parts.uri.path()
    {
        if !snapshot.routes.table.is_unambiguous(&head, target.path()) {
            return ControlFlow::Break(plain_page(
                StatusCode::BAD_REQUEST,
                "The path is ambiguous.",
            ));
        }
        parts.uri = target.clone().into();
    }

    ControlFlow::Continue(Arc::clone(served))
}

/// An unknown token is routed as usual, because a service may run its own ACME client.
fn answer_challenge(snapshot: &Snapshot, host: &str, path: &str) -> Option<Response<Body>> {
    let requested = path.strip_prefix("/.well-known/acme-challenge/")?;
    let challenge = snapshot.config.challenges.get(host.trim_matches(['[', ']']))?;

    match &**challenge {
        Challenge::Http01 { token, key_authorization } if token == requested => {
            Some(Response::new(Bytes::from(key_authorization.clone()).into()))
        }
        _ => None,
    }
}

async fn serve_route(
    served: &ServedRoute,
    request: Request<Body>,
    client: &ClientInfo,
    upstream: &Upstream,
    meter: WorkMeter,
) -> Response<Body> {
    let (Ok(chain), None) = (&served.chain, &served.route.closed) else {
        return plain_page(StatusCode::SERVICE_UNAVAILABLE, "This route is closed.");
    };

    let work = RequestWork::new(&served.stack, client.origin, meter);
    if let Some(managers) = &served.managers {
        return Box::pin(chain.run(request, client, upstream, work, |request| {
            managers.forward(request, client.origin)
        }))
        .await;
    }

    if chain.is_empty() {
        return upstream.forward(&served.route, &served.stack, request).await;
    }

    // The box keeps the future of a request without middlewares small.
    Box::pin(chain.run(request, client, upstream, work, |request| {
        upstream.forward(&served.route, &served.stack, request)
    }))
    .await
}
