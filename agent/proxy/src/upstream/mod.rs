//! Sends a request to a task, and to another one if the first fails.
//!
//! Invariant: a request that a task may have received is repeated only if its method is idempotent
//! and its whole body is available.

mod canary;
mod connection;
mod managers;
mod sockets;
mod task;
mod task_socket;
mod task_table;
mod tls_client;
mod upload;

pub(crate) use managers::Managers;
pub(crate) use sockets::SocketSource;
pub(crate) use tls_client::build_client_config;

use crate::{
    body::{Body, BoxError, FramePoll, plain_page, refuse_large_body},
    fairness::{StackShare, WorkQueue},
    headers,
};
use bytes::Bytes;
use connection::{SendError, TaskConnection, Transport};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use http::{HeaderValue, Request, Response, StatusCode, Version, header, request::Parts};
use hyper::body::{Body as HttpBody, Incoming, SizeHint};
use std::{
    net::SocketAddrV4,
    pin::{Pin, pin},
    sync::Arc,
    task::Context,
    time::{Duration, Instant},
};
use swarm_metrics::Counter;
use swarm_routing::{
    Backend, Route, StickyCookie, TaskTls, UpstreamProtocol, middleware::ErrorPages,
};
use task::TaskLease;
use task_table::{Selector, TaskTable};
use tokio::time::{sleep, timeout};
use upload::Upload;

/// A request that crashes its task must not crash all tasks.
const SENDS_MAX: usize = 3;
/// Bounds the connects of one request to a large service whose tasks all refuse. The next request
/// begins with the other tasks.
const TRIED_TASKS_MAX: usize = 64;
/// A connect that takes longer is joined by one to the next task.
const HEDGE_DELAY: Duration = Duration::from_millis(250);
/// One lost segment, which is repeated after a second, must not move a session to another task.
const STICKY_HEDGE_DELAY: Duration = Duration::from_millis(1500);
/// Bounds all connects and waits of one attempt.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(40);
/// No event tells that a task has begun to listen.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);
/// The next try of a task that refuses connections costs a request only one round trip.
const AVOIDANCE_AFTER_ERROR: Duration = Duration::from_millis(500);
const AVOIDANCE_AFTER_SILENCE: Duration = Duration::from_secs(5);
const SILENCE_BEFORE_REPEAT: Duration = Duration::from_secs(3);
/// A request that cannot be repeated waits longer, because the network may recover.
const SILENCE_BEFORE_FAILURE: Duration = Duration::from_secs(15);

pub(crate) struct Upstream {
    pub tasks: TaskTable,
    pub retries: Counter,
    plain: SocketSource,
    encrypted: SocketSource,
}

struct Destination<'a> {
    backends: &'a [Backend],
    protocol: UpstreamProtocol,
    tls: Option<(&'a Arc<TaskTls>, &'a WorkQueue)>,
    is_grpc: bool,
    passes_host: bool,
    sticky_cookie: Option<&'a StickyCookie>,
}

impl Upstream {
    pub(crate) fn new(plain: SocketSource, encrypted: SocketSource) -> Self {
        Self { tasks: TaskTable::default(), retries: Counter::default(), plain, encrypted }
    }

    /// Returns the response of a task of the route, or an error page.
    pub(crate) fn forward<'a>(
        &'a self,
        route: &'a Route,
        stack: &'a StackShare,
        request: Request<Body>,
    ) -> impl Future<Output = Response<Body>> {
        let sticky_cookie = route.sticky_cookie.as_ref();
        let is_grpc = headers::is_grpc(request.headers());
        let tls = route.task_tls.as_ref().map(|settings| (settings, &stack.handshakes));

        self.send(
            Destination {
                backends: &route.backends,
                protocol: route.protocol,
                tls,
                is_grpc,
                passes_host: route.passes_host,
                sticky_cookie,
            },
            request,
        )
    }

    /// Like [`Self::forward`], for a request of the proxy itself. The request has a path as its
    /// target, and a `Host` header.
    pub(crate) async fn send_to(&self, backend: Backend, request: Request<Body>) -> Response<Body> {
        let protocol = UpstreamProtocol::Http;
        self.send(
            Destination {
                backends: &[backend],
                protocol,
                tls: None,
                is_grpc: false,
                passes_host: true,
                sticky_cookie: None,
            },
            request,
        )
        .await
    }

    /// Like [`Self::send_to`], for the service of an `errors` middleware.
    pub(crate) async fn fetch_page(
        &self,
        pages: &ErrorPages,
        stack: &StackShare,
        request: Request<Body>,
    ) -> Response<Body> {
        let &ErrorPages { protocol, passes_host, .. } = pages;
        let tls = pages.task_tls.as_ref().map(|settings| (settings, &stack.handshakes));

        self.send(
            Destination {
                backends: &pages.backends,
                protocol,
                tls,
                is_grpc: false,
                passes_host,
                sticky_cookie: None,
            },
            request,
        )
        .await
    }

    async fn send(&self, destination: Destination<'_>, request: Request<Body>) -> Response<Body> {
        let (head, body) = request.into_parts();
        let is_grpc = destination.is_grpc;
        let wants_http2 = is_grpc || destination.protocol == UpstreamProtocol::H2c;
        let is_http2 = wants_http2 && !head.headers.contains_key(header::UPGRADE);
        let transport = Transport { is_http2, tls: destination.tls };
        let is_idempotent = head.method.is_idempotent();
        let silence_max =
            if is_idempotent { SILENCE_BEFORE_REPEAT } else { SILENCE_BEFORE_FAILURE };

        let upload = Upload::new(body, is_grpc);
        let cookie = destination
            .sticky_cookie
            .and_then(|cookie| headers::find_cookie(&head.headers, &cookie.name));
        let mut selector = Selector { backends: destination.backends, cookie, failed: Vec::new() };

        for attempt in 0..SENDS_MAX {
            let Some(body) = upload.begin_attempt() else { break };
            if attempt > 0 {
                self.retries.inc();
            }

            let (lease, mut connection) = match self.connect(&selector, transport).await {
                Ok(connected) => connected,
                Err(status) => return error_page(status),
            };
            let Ok(request) =
                build_request(&head, body, lease.address, destination.passes_host, transport)
            else {
                return error_page(StatusCode::BAD_REQUEST);
            };

            let counted = lease.start_attempt();
            let result = connection.send(request, silence_max).await;
            if let Some(counted) = counted {
                counted.finish(is_failure_of_task(&result) && upload.client_error().is_none());
            }
            let error = match result {
                Ok(response) => {
                    let new_cookie = if selector.sticks_to(&lease.task) {
                        None
                    } else {
                        destination.sticky_cookie
                    };
                    let is_shareable = !headers::authenticates_connection(&head.headers);
                    let reusable = is_shareable.then_some(connection);
                    return adapt_response(response, lease, reusable, new_cookie);
                }
                Err(error) => error,
            };

            if let Some(status) = upload.client_error() {
                return error_page(status);
            }

            lease.log_failure(&error);
            lease.task.close_connections_idle_for(Duration::ZERO);
            let is_silent = matches!(error, SendError::Silent);
            if is_silent {
                lease.task.avoid(AVOIDANCE_AFTER_SILENCE);
            }

            // One closed connection does not end a session.
            if is_silent || attempt > 0 || !selector.sticks_to(&lease.task) {
                selector.failed.push(lease.task.id);
            }

            match error {
                // The task has not processed the request, so any method may be repeated.
                SendError::Unsent => {}
                // The task may have processed the request.
                SendError::Closed(_) | SendError::Silent | SendError::Probe(_) if is_idempotent => {
                }
                _ => break,
            }
        }

        error_page(StatusCode::BAD_GATEWAY)
    }

    async fn connect(
        &self,
        selector: &Selector<'_>,
        transport: Transport<'_>,
    ) -> Result<(TaskLease, TaskConnection), StatusCode> {
        let now = Instant::now();
        let mut first = self.tasks.choose(selector, &[], now);
        if let Some(connection) = first.as_ref().and_then(|lease| lease.take_pooled(transport, now))
            && let Some(lease) = first.take()
        {
            return Ok((lease, connection));
        }

        // The box keeps the future of a request small.
        Box::pin(timeout(SEARCH_TIMEOUT, self.search(selector, first, transport)))
            .await
            .unwrap_or(Err(StatusCode::GATEWAY_TIMEOUT))
    }

    /// Connects to one task after the other until one accepts. Starts again while a task is about
    /// to serve.
    async fn search(
        &self,
        selector: &Selector<'_>,
        mut first: Option<TaskLease>,
        transport: Transport<'_>,
    ) -> Result<(TaskLease, TaskConnection), StatusCode> {
        let arrived_at = Instant::now();
        let mut tried = Vec::new();
        let mut connects = FuturesUnordered::new();
        // Read before the connects, because another request may find the task listening after this
        // one was refused.
        let mut was_expected = self.tasks.expects_task(selector.backends, arrived_at, arrived_at);

        loop {
            let changed = self.tasks.changed.notified();
            let mut delay = HEDGE_DELAY;
            if tried.len() < TRIED_TASKS_MAX
                && let Some(lease) =
                    first.take().or_else(|| self.tasks.choose(selector, &tried, Instant::now()))
            {
                if selector.sticks_to(&lease.task) {
                    delay = STICKY_HEDGE_DELAY;
                }
                self.retries.inc_by(u64::from(!tried.is_empty()));
                tried.push(lease.address);
                connects.push(self.open(lease, transport));
            }

            if !connects.is_empty() {
                if let Ok(Some(Some(connected))) = timeout(delay, connects.next()).await {
                    return Ok(connected);
                }
                continue;
            }

            let is_expected =
                self.tasks.expects_task(selector.backends, arrived_at, Instant::now());
            if !was_expected && !is_expected {
                return Err(StatusCode::SERVICE_UNAVAILABLE);
            }
            was_expected = is_expected;

            tried.clear();
            tokio::select! {
                () = changed => {}
                () = sleep(RECONNECT_INTERVAL) => {}
            }
        }
    }

    async fn open(
        &self,
        lease: TaskLease,
        transport: Transport<'_>,
    ) -> Option<(TaskLease, TaskConnection)> {
        let source = if lease.task.is_encrypted { &self.encrypted } else { &self.plain };
        let mut opening = pin!(TaskConnection::open(source, lease.address, transport));

        let mut counted = None;
        let (result, avoidance) = match timeout(HEDGE_DELAY, &mut opening).await {
            Ok(result) => (result, AVOIDANCE_AFTER_ERROR),
            Err(_) => {
                lease.task.avoid(AVOIDANCE_AFTER_SILENCE);
                // This future is dropped when another task accepts, so the attempt counts as slow
                // now.
                counted = lease.start_connect_attempt();
                (opening.await, AVOIDANCE_AFTER_SILENCE)
            }
        };

        match result {
            Ok(connection) => {
                lease.task.record_connect(lease.address.port());
                Some((lease, connection))
            }
            Err(error) => {
                // A task that fails the TLS handshake has started, so requests do not wait for it.
                let is_bad_handshake = error.kind() == std::io::ErrorKind::InvalidData;
                if is_bad_handshake {
                    lease.task.record_connect(lease.address.port());
                }
                if is_bad_handshake || error.kind() == std::io::ErrorKind::ConnectionRefused {
                    lease.task.record_refusal(lease.address.port(), Instant::now());
                }

                if let Some(counted) = counted.or_else(|| lease.start_connect_attempt()) {
                    counted.finish(true);
                }
                lease.task.avoid(avoidance);
                lease.log_failure(&error);
                None
            }
        }
    }
}

fn is_failure_of_task(result: &Result<Response<Incoming>, SendError>) -> bool {
    match result {
        Ok(response) => response.status().is_server_error(),
        // A task may close an idle connection at any time.
        Err(error) => !matches!(error, SendError::Unsent),
    }
}

fn error_page(status: StatusCode) -> Response<Body> {
    match status {
        StatusCode::SERVICE_UNAVAILABLE => plain_page(status, "The service has no healthy task."),
        StatusCode::PAYLOAD_TOO_LARGE => refuse_large_body(),
        _ if status.is_client_error() => {
            plain_page(status, "The request is incomplete or invalid.")
        }
        _ => plain_page(status, "The service sent no valid response."),
    }
}

fn build_request(
    head: &Parts,
    body: Body,
    address: SocketAddrV4,
    passes_host: bool,
    transport: Transport<'_>,
) -> http::Result<Request<Body>> {
    let is_http2 = transport.is_http2;
    let mut head = head.clone();
    if !passes_host || head.headers.get(header::HOST).is_none_or(HeaderValue::is_empty) {
        head.headers.insert(header::HOST, HeaderValue::try_from(address.to_string())?);
    }

    // The body alone decides the framing, whatever a middleware has done to the headers.
    let length = body.size_hint().exact();
    let had_length = head.headers.remove(header::CONTENT_LENGTH).is_some();
    match length {
        None if !is_http2 => {
            head.headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"))
        }
        _ => head.headers.remove(header::TRANSFER_ENCODING),
    };
    if let Some(length) = length
        && (length > 0 || had_length || matches!(head.method.as_str(), "POST" | "PUT" | "PATCH"))
    {
        head.headers.insert(header::CONTENT_LENGTH, length.into());
    }

    head.version = if is_http2 { Version::HTTP_2 } else { Version::HTTP_11 };
    if is_http2 && let Some(host) = head.headers.remove(header::HOST) {
        let scheme = if transport.tls.is_some() { "https" } else { "http" };
        head.uri =
            http::uri::Builder::from(head.uri).scheme(scheme).authority(host.as_bytes()).build()?;
    }

    Ok(Request::from_parts(head, body))
}

fn adapt_response(
    mut response: Response<Incoming>,
    mut lease: TaskLease,
    reusable: Option<TaskConnection>,
    new_cookie: Option<&StickyCookie>,
) -> Response<Body> {
    if let Some(StickyCookie { name, attributes }) = new_cookie {
        match HeaderValue::try_from(format!("{name}={}{attributes}", lease.task.cookie)) {
            Ok(cookie) => _ = response.headers_mut().append(header::SET_COOKIE, cookie),
            Err(error) => lease.log_failure(&error),
        }
    }

    // Tunnels and event streams end their lease here, because a drain would wait for them in vain.
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return response.map(|_| Body::empty());
    }

    let closes = response.version() == Version::HTTP_10
        || response.headers().get(header::CONNECTION).is_some_and(|value| value == "close");
    headers::remove_hop_by_hop(response.headers_mut());
    if headers::has_content_type(response.headers(), "text/event-stream") {
        return response.map(Body::wrap);
    }

    lease.reusable = if closes { None } else { reusable };
    response.map(|body| Body::wrap(LeasedBody { body, _lease: lease }))
}

struct LeasedBody {
    body: Incoming,
    _lease: TaskLease,
}

impl HttpBody for LeasedBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> FramePoll {
        Pin::new(&mut self.body).poll_frame(cx).map_err(Into::into)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
