//! Sends requests to the local manager over pooled connections.
//!
//! The manager never receives a write twice: hyper-util retries a request only if the connection closed before any of it was sent.
//! This module also retries a read once if its connection breaks later.

use super::reply::Body;
use crate::backend::{self, BackendError, Endpoint};
use bytes::Bytes;
use futures_util::{TryFutureExt as _, future::BoxFuture};
use http::{HeaderMap, HeaderName, Method, Request, Response, Uri, header};
use http_body_util::{BodyExt as _, Empty};
use hyper::body::Body as _;
use hyper_util::{
    client::legacy::Client,
    rt::{TokioExecutor, TokioIo, TokioTimer},
};
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use swarm_protocol::headers;
use tokio::net::UnixStream;

/// The pool closes idle connections beyond this number.
const IDLE_CONNECTIONS_MAX: usize = 512;
/// The pool closes an idle connection within twice this time, which frees the memory after a burst.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Removes the client headers that the manager does not read. The manager accepts fewer headers than the agent does.
pub(super) fn retain_manager_headers(client_headers: &mut HeaderMap) {
    let kept = [header::HOST, header::CONTENT_LENGTH, header::CONTENT_TYPE, const { HeaderName::from_static(headers::REGISTRY_AUTH) }];
    *client_headers = kept.into_iter().filter_map(|name| client_headers.remove(&name).map(|value| (name, value))).collect();
}

#[derive(Clone)]
pub(super) struct ManagerClient {
    endpoint: Endpoint,
    client: Client<UnixConnector, Body>,
}

impl ManagerClient {
    pub(super) fn new(socket: PathBuf) -> Self {
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .build(UnixConnector(socket.as_path().into()));
        Self { endpoint: Endpoint::Unix(socket), client }
    }

    pub(super) fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Sends a request that is not an upgrade. Dropping the future or an unfinished response closes the connection.
    pub(super) async fn send(&self, request: Request<Body>) -> Result<Response<Body>, BackendError> {
        let (mut head, body) = request.into_parts();
        let is_read = matches!(head.method, Method::GET | Method::HEAD) && body.is_end_stream();
        let retry = is_read.then(|| head.clone());
        // The pool needs a scheme and an authority as its key. It sends neither.
        let mut uri = Uri::from_static("http://manager/").into_parts();
        uri.path_and_query = head.uri.into_parts().path_and_query;
        head.uri = Uri::from_parts(uri).expect("a routed request has a path");
        let response = match (self.client.request(Request::from_parts(head, body)).await, retry) {
            (Ok(response), _) => Ok(response),
            (Err(error), _) if error.is_connect() => {
                Err(BackendError::Connect { endpoint: self.endpoint.clone(), source: io::Error::other(error) })
            }
            (Err(error), None) => Err(BackendError::broken(&self.endpoint, error)),
            (Err(error), Some(head)) => {
                tracing::debug!(uri = %head.uri, %error, "a pooled connection broke; retrying the read on a new one");
                backend::send(&self.endpoint, Request::from_parts(head, Empty::<Bytes>::new())).await
            }
        };
        Ok(response?.map(|body| body.boxed_unsync()))
    }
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
