//! Sends requests to the local manager over pooled connections.
//!
//! The manager never receives a write twice: hyper-util retries a request only if the connection
//! closed before any of it was sent. This module also retries a read once if its connection breaks
//! later.

use super::engine::remove_server_headers;
use crate::http::{
    proxy,
    reply::Body,
    status::{self, ApiError},
    target::Target,
    version::NEWEST,
};
use bytes::Bytes;
use futures_util::{TryFutureExt as _, future::BoxFuture};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt as _, Empty, Full};
use hyper::body::{Body as _, Incoming};
use hyper_util::{
    client::legacy::Client,
    rt::{TokioExecutor, TokioIo, TokioTimer},
};
use std::{
    io,
    path::{Path, PathBuf},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};
use swarm_backend::{BackendError, BufferedResponse, Endpoint};
use swarm_host::membership::{ManagerView, Membership};
use swarm_protocol::{Caller, ManagerPhase, headers};
use swarm_types::error_chain::chain;
use tokio::{net::UnixStream, time::timeout};

/// The pool closes idle connections beyond this number.
const IDLE_CONNECTIONS_MAX: usize = 512;
/// The pool closes an idle connection within twice this time, which frees the memory after a burst.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// After this time a query checks whether there is a leader. An election is shorter, and a
/// leaderless manager would block each request for ten seconds.
const LEADER_WAIT: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(crate) struct ManagerClient {
    endpoint: Endpoint,
    client: Client<UnixConnector, Body>,
    membership: Arc<dyn Membership>,
    /// Whether the last query found the cluster without a leader.
    is_leaderless: Arc<AtomicBool>,
}

impl ManagerClient {
    pub(crate) fn new(socket: PathBuf, membership: Arc<dyn Membership>) -> Self {
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .build(UnixConnector(socket.as_path().into()));
        Self { endpoint: Endpoint::Unix(socket), client, membership, is_leaderless: Arc::default() }
    }

    pub(crate) fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Explains why this host cannot serve cluster requests, unless it has an unlocked manager.
    pub(crate) fn require_manager(&self) -> Result<(), ApiError> {
        let view = self.membership.view();
        if matches!(view.manager, ManagerView::None | ManagerView::Locked) {
            Err(status::no_manager(&view))
        } else {
            Ok(())
        }
    }

    /// Streams the request of a client.
    pub(crate) async fn forward(
        &self,
        request: Request<Incoming>,
        target: &Target,
        caller: &Caller,
    ) -> Result<Response<Body>, ApiError> {
        self.forward_with_body(request.map(|body| body.boxed_unsync()), target, caller).await
    }

    pub(crate) async fn forward_with_body(
        &self,
        mut request: Request<Body>,
        target: &Target,
        caller: &Caller,
    ) -> Result<Response<Body>, ApiError> {
        self.require_manager()?;
        let view = self.membership.view();
        if view.manager == ManagerView::NotReady && !self.is_ready_now().await {
            return Err(status::no_manager(&view));
        }

        // The manager upgrades no connection, and the pool cannot carry a tunnel.
        if request.method() == Method::CONNECT {
            return Err(status::page_not_found());
        }

        prepare_request(&mut request, target, caller)?;
        let mut response = self.send(request).await.map_err(|error| self.failure(&error))?;

        proxy::strip_hop_by_hop(response.headers_mut(), false);
        remove_server_headers(response.headers_mut());
        Ok(response)
    }

    /// Sends a request on a new connection. Returns `None` if this host has no manager or the
    /// manager does not respond.
    pub(crate) async fn request(
        &self,
        method: Method,
        target: &Target,
        caller: &Caller,
        body: Bytes,
    ) -> Option<Response<Incoming>> {
        self.require_manager().ok()?;

        let request = Request::builder()
            .method(method)
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::new(body));
        let mut request = request.expect("the parts are valid");
        prepare_request(&mut request, target, caller).ok()?;

        swarm_backend::send(&self.endpoint, request).await.inspect_err(log_failure).ok()
    }

    /// Like [`Self::request`], and buffers the response.
    pub(crate) async fn fetch(
        &self,
        method: Method,
        target: &Target,
        caller: &Caller,
        body: Bytes,
    ) -> Option<BufferedResponse> {
        let response = self.request(method, target, caller, body).await?;
        swarm_backend::collect(&self.endpoint, response, RESPONSE_BYTES_MAX)
            .await
            .inspect_err(log_failure)
            .ok()
    }

    /// Also returns `None` if there is no leader, so that the handler can fall back on the engine.
    /// Waits for a leader that is only slow.
    pub(crate) async fn fetch_if_leader(
        &self,
        method: Method,
        target: &Target,
        caller: &Caller,
    ) -> Option<BufferedResponse> {
        let mut call = pin!(self.fetch(method, target, caller, Bytes::new()));
        // Only the first call after the loss of the leader waits.
        let mut pause =
            if self.is_leaderless.load(Ordering::Relaxed) { Duration::ZERO } else { LEADER_WAIT };

        loop {
            if let Ok(response) = timeout(pause, &mut call).await {
                self.is_leaderless.store(false, Ordering::Relaxed);
                return response;
            }

            let is_leaderless =
                self.membership.manager_status().await.is_some_and(|status| !status.has_leader);
            self.is_leaderless.store(is_leaderless, Ordering::Relaxed);
            if is_leaderless {
                tracing::debug!(
                    path = target.path,
                    "the cluster has no leader; using only the engine's networks"
                );
                return None;
            }
            pause = LEADER_WAIT;
        }
    }

    /// Queries the manager directly, because the view lags behind a manager that has just become
    /// ready.
    async fn is_ready_now(&self) -> bool {
        let status = self.membership.manager_status().await;
        status.is_some_and(|status| status.state == ManagerPhase::Ready)
    }

    fn failure(&self, error: &BackendError) -> ApiError {
        log_failure(error);
        match error {
            BackendError::Connect { .. } => status::no_manager(&self.membership.view()),
            _ => ApiError::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                format!("the manager of this node did not complete the request: {error}"),
            ),
        }
    }

    /// Sends a request that is not an upgrade. Dropping the future or an unfinished response closes
    /// the connection.
    async fn send(&self, request: Request<Body>) -> Result<Response<Body>, BackendError> {
        let (mut head, body) = request.into_parts();
        let is_read = matches!(head.method, Method::GET | Method::HEAD) && body.is_end_stream();
        let retry = if is_read { Some(head.clone()) } else { None };

        // The pool needs a scheme and an authority as its key. It sends neither.
        let mut uri = Uri::from_static("http://manager/").into_parts();
        uri.path_and_query = head.uri.into_parts().path_and_query;
        head.uri = Uri::from_parts(uri).expect("a routed request has a path");

        let result = self.client.request(Request::from_parts(head, body)).await;
        let response = match (result, retry) {
            (Ok(response), _) => Ok(response),
            (Err(error), _) if error.is_connect() => Err(BackendError::Connect {
                endpoint: self.endpoint.clone(),
                source: io::Error::other(error),
            }),
            (Err(error), None) => Err(BackendError::broken(&self.endpoint, error)),
            (Err(error), Some(head)) => {
                tracing::debug!(
                    uri = %head.uri,
                    %error,
                    "a pooled connection broke; retrying the read on a new one"
                );
                swarm_backend::send(
                    &self.endpoint,
                    Request::from_parts(head, Empty::<Bytes>::new()),
                )
                .await
            }
        };
        Ok(response?.map(|body| body.boxed_unsync()))
    }
}

/// Keeps only the headers that the manager reads, so that a client cannot name another caller. The
/// manager also accepts fewer headers than the agent does.
fn prepare_request<B>(
    request: &mut Request<B>,
    target: &Target,
    caller: &Caller,
) -> Result<(), ApiError> {
    let given = request.headers_mut();
    let kept = [
        header::HOST,
        header::CONTENT_LENGTH,
        header::CONTENT_TYPE,
        const { HeaderName::from_static(headers::REGISTRY_AUTH) },
    ];
    *given = kept
        .into_iter()
        .filter_map(|name| given.remove(&name).map(|value| (name, value)))
        .collect();

    given.insert(headers::CONNECTION, caller.connection.into());
    for (name, text) in [
        (headers::API_VERSION, target.version.unwrap_or(NEWEST).to_string()),
        (headers::CALLER, caller.to_header()),
    ] {
        given.insert(name, HeaderValue::try_from(text).expect("the text is printable ASCII"));
    }

    proxy::prepare_request(request, target.manager_uri()?, false);
    Ok(())
}

fn log_failure(error: &BackendError) {
    tracing::warn!(error = %chain(error), "the local manager does not respond");
}

#[derive(Clone)]
struct UnixConnector(Arc<Path>);

impl tower::Service<Uri> for UnixConnector {
    type Response = TokioIo<UnixStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        Box::pin(UnixStream::connect(Arc::clone(&self.0)).map_ok(TokioIo::new))
    }
}
