//! Serves HTTP on one connection, and limits its lifetime.

use super::{
    Port,
    authentication::{Peer, authenticate},
    browser::{headers::name_forwarded_caller, serve_public},
    client::Client,
    deploying::{DeployingLogin, RequestPurpose},
    dispatch::dispatch,
    half_close::DelayedEnd,
    limits::Share,
    open_request::{ConnectionSignals, OpenRequest},
    sso::{self, LoginStep},
    system::add_server_headers,
};
use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use futures_util::future::BoxFuture;
use http::{Method, Request};
use hyper::{
    body::{Body as _, Incoming},
    service::Service,
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use std::{convert::Infallible, pin::pin, sync::Arc, time::Duration};
use swarm_admission::{ApiError, status::ApiResult};
use swarm_protocol::{Caller, Subject};
use swarm_rpc::node_stream::ByteStream;
use swarm_store::connection_limits::host_pool::Lease;
use tokio::{
    sync::{Notify, SetOnce},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

/// A connection closes if none of its requests has had a valid credential by then.
const STRANGER_LIFETIME: Duration = Duration::from_secs(20);
/// Also limits the time for a request head. Go's client drops an idle connection after 90 s, so it
/// sends no request into the close.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The write that has closed the port gets this long for its response.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Holds the longest URI that hyper accepts, and the credentials of a registry.
const HEAD_BYTES_MAX: u32 = 96 << 10;
const HTTP2_STREAMS_MAX: u32 = 32;
const HTTP2_WINDOW_BYTES: u32 = 256 << 10;

impl Port {
    /// Serves a stream whose client is known to be `subject`, also while the port is off. Returns
    /// when the connection and its upgrade have ended. Dropping the future ends both.
    pub fn serve_stream(
        &self,
        stream: Box<dyn ByteStream>,
        subject: Subject,
        caller: Caller,
    ) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let connection = Connection::new(
                self.clone(),
                Peer::Verified(subject),
                caller,
                CancellationToken::new(),
            );
            connection.serve(Box::new(stream), None).await;
        })
    }
}

pub(super) struct Connection {
    port: Port,
    peer: Peer,
    caller: Caller,
    signals: ConnectionSignals,
    /// Counts the connection for its first authenticated client.
    share: SetOnce<Share>,
    /// Signals each request of a single sign-on.
    login_began: Notify,
    deploying: DeployingLogin,
}

impl Connection {
    pub(super) fn new(
        port: Port,
        peer: Peer,
        caller: Caller,
        stop: CancellationToken,
    ) -> Arc<Self> {
        let caller = caller.on_connection(rand::random());
        let deploying = DeployingLogin::new(port.commands.clone());
        Arc::new(Self {
            port,
            peer,
            caller,
            signals: ConnectionSignals { stop, ..ConnectionSignals::default() },
            share: SetOnce::new(),
            login_began: Notify::new(),
            deploying,
        })
    }

    /// Keeps the lease until a request has a valid credential.
    pub(super) async fn serve(self: Arc<Self>, stream: Box<dyn ByteStream>, lease: Option<Lease>) {
        let _close_on_drop = self.signals.close.clone().drop_guard();
        let expiry = async {
            if let Some(mut lease) = lease {
                lease.run(self.wait_for_credential()).await??;
            }
            self.signals.wait_until_idle(IDLE_TIMEOUT).await;
            Some(())
        };

        tokio::select! {
            served = Box::pin(self.serve_http(stream)) => if let Err(error) = served {
                tracing::debug!(from = self.caller.name(), %error, "a connection to the API broke");
            },
            _ = expiry => {}
            () = self.signals.close.cancelled() => {}
        }
    }

    /// Returns `None` when the time of a stranger is over. Each request of a single sign-on starts
    /// it anew, because a lost response would waste a token that works once.
    async fn wait_for_credential(&self) -> Option<()> {
        loop {
            tokio::select! {
                _ = self.share.wait() => return Some(()),
                began = timeout(STRANGER_LIFETIME, self.login_began.notified()) => began.ok()?,
            }
        }
    }

    async fn serve_http(
        self: &Arc<Self>,
        stream: Box<dyn ByteStream>,
    ) -> Result<(), axum::BoxError> {
        let handlers = Arc::new(());
        let stream = DelayedEnd::new(stream, Arc::downgrade(&handlers));
        let service = ConnectionService { connection: Arc::clone(self), handlers };

        let mut server = auto::Builder::new(TokioExecutor::new());
        server.http1().max_buf_size(HEAD_BYTES_MAX as usize).title_case_headers(true);
        server
            .http2()
            .max_header_list_size(HEAD_BYTES_MAX)
            .max_concurrent_streams(HTTP2_STREAMS_MAX)
            .max_send_buf_size(HEAD_BYTES_MAX as usize)
            .initial_stream_window_size(HTTP2_WINDOW_BYTES)
            .initial_connection_window_size(HTTP2_WINDOW_BYTES);

        {
            let mut serving =
                pin!(server.serve_connection_with_upgrades(TokioIo::new(stream), service));
            let Some(served) = self.signals.stop.run_until_cancelled(serving.as_mut()).await else {
                serving.as_mut().graceful_shutdown();
                return timeout(STOP_TIMEOUT, serving).await?;
            };
            served?;
        }

        // An upgraded connection outlives hyper's future.
        self.signals.wait_until_idle(Duration::ZERO).await;
        Ok(())
    }

    async fn respond(&self, mut request: Request<Body>) -> ApiResult {
        if self.signals.stop.is_cancelled() {
            return Err(ApiError::AccessEnded);
        }

        let mut caller = self.caller.clone();
        if let Peer::Tls { source, .. } = self.peer {
            caller = name_forwarded_caller(&self.port.context.store, &caller, request.headers())
                .unwrap_or(caller);
            if let Some(step) = LoginStep::of(&request) {
                self.login_began.notify_one();
                return Box::pin(sso::serve(&self.port, source, &caller, step, request)).await;
            }
            if let Some(response) = serve_public(&self.port, source, &caller, &mut request).await {
                return response;
            }
        }

        let client =
            authenticate(&self.port, &self.peer, &caller, &self.deploying, &mut request).await?;

        let Client { subject, group, .. } = &client;
        let limits = &self.port.limits;
        if !self.share.initialized() {
            // A concurrent request may have set its share first.
            drop(self.share.set(limits.reserve_connection(*subject, group)?));
        }
        let share = limits.reserve_request(*subject, group, request.body().size_hint().exact())?;

        let subject = *subject;
        let purpose = RequestPurpose::of(&request);
        let response =
            dispatch(&self.port, client, request, OpenRequest::new(&self.signals, share)).await?;

        if purpose == RequestPurpose::Deploys && response.status().is_success() {
            self.deploying.record(&self.port.context.store.state(), subject);
        }
        Ok(response)
    }
}

/// Each running handler has a clone.
#[derive(Clone)]
struct ConnectionService {
    connection: Arc<Connection>,
    handlers: Arc<()>,
}

impl Service<Request<Incoming>> for ConnectionService {
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let Self { connection, handlers } = self.clone();
        Box::pin(async move {
            let is_head = request.method() == Method::HEAD;
            let mut response = connection.respond(request.map(Body::new)).await.into_response();

            add_server_headers(&mut response);
            // hyper drops this body only in HTTP/1.
            if is_head {
                *response.body_mut() = Body::empty();
            }

            drop(handlers);
            Ok(response)
        })
    }
}
