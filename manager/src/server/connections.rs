//! Accepts connections on port 2377 and limits them.
//!
//! Invariants:
//! - File descriptors stay free for the log, however many peers connect. A log that cannot open a
//!   file stops the manager.
//! - Peers without a certificate share a small number of short connections. They never evict a
//!   connection with a certificate.
//! - Each stage before the authentication has its own pool, so a connection that stays silent or
//!   anonymous never evicts a handshake.
//! - One node has at most a quarter of all connections.

use axum::{Router, body::Body};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
};
use rustls::{ServerConfig, server::Acceptor};
use std::{
    net::SocketAddr,
    sync::{Arc, RwLock},
    time::{Duration, SystemTime},
};
use swarm_pki::Peer;
use swarm_rpc::{CONNECTION_WINDOW_BYTES, DATA_FRAME_BYTES_MAX, STREAM_WINDOW_BYTES};
use swarm_store::{
    call::PeerAddr,
    connection_limits::{
        Quota, descriptors,
        host_pool::{HostPool, Lease},
    },
};
use tokio::{
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_rustls::{LazyConfigAcceptor, server::TlsStream};
use tower::ServiceExt;

/// The size of each pool. A join needs two short requests.
const ANONYMOUS_CONNECTIONS_MAX: usize = 256;
/// Connections of one node; more are closed. An agent has one for its session, and one for each
/// client of its logs or containers.
const NODE_CONNECTIONS_MAX: usize = 1100;
/// A client that does not finish the TLS handshake by then is dropped.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection without a certificate ends after this time.
const ANONYMOUS_LIFETIME: Duration = Duration::from_secs(60);
/// A connection closes this long after its certificate expires. Its sessions close earlier.
const EXPIRED_GRACE: Duration = Duration::from_secs(10);
/// Bounds the lifetime of a connection even if the clock is wrong. The client reconnects.
const LIFETIME_MAX: Duration = Duration::from_secs(90 * 24 * 3600);
/// Calls that another manager cancelled before they were accepted; more end the connection. Raft
/// cancels calls after one heartbeat, so hyper's default of 20 would break the connection to a busy
/// manager.
const CANCELLED_CALLS_MAX: usize = 1024;
/// The interval of HTTP/2 pings on an idle connection.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// The connection closes if a ping is not acknowledged within this time.
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of the head of an HTTP/1 request.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// The TLS settings of new connections; replaced when roots or certificate change.
pub type LiveTls = Arc<RwLock<Arc<ServerConfig>>>;

/// Accepts connections until the future is dropped.
pub async fn serve(listener: TcpListener, tls: LiveTls, router: Router) {
    let connections_max = descriptors::connections_max();
    let share = |divisor: usize, count_max: usize| (connections_max / divisor).clamp(1, count_max);
    let pool_size = share(6, ANONYMOUS_CONNECTIONS_MAX);
    let silent = HostPool::new(pool_size);
    let server = Arc::new(Server {
        tls,
        router,
        handshakes: HostPool::new(pool_size),
        anonymous: HostPool::new(pool_size),
        node_connections: Quota::new(share(4, NODE_CONNECTIONS_MAX)),
    });

    loop {
        let (tcp, from, permit) = descriptors::accept(&listener).await;
        let lease = silent.lease(from.ip()).await;
        let server = Arc::clone(&server);
        tokio::spawn(async move {
            if let Err(reason) = server.serve_connection(tcp, from, lease).await {
                tracing::debug!(%from, %reason, "closed a connection");
            }
            drop(permit);
        });
    }
}

/// Why a connection was closed; only for the log.
type CloseReason = Box<dyn std::error::Error + Send + Sync>;

/// The state that all connections share.
struct Server {
    tls: LiveTls,
    router: Router,
    handshakes: HostPool,
    anonymous: HostPool,
    /// By node id.
    node_connections: Quota<String>,
}

impl Server {
    async fn serve_connection(
        &self,
        tcp: TcpStream,
        from: SocketAddr,
        mut silent: Lease,
    ) -> Result<(), CloseReason> {
        const TOO_MANY: &str = "the peer has too many connections";
        tcp.set_nodelay(true)?;

        // Without the boxes this future would hold several copies of the TLS state for as long as
        // the connection lives.
        let accept = Box::pin(async move {
            let hello = silent
                .run(LazyConfigAcceptor::new(Acceptor::default(), tcp))
                .await
                .ok_or(TOO_MANY)??;
            let mut handshake =
                silent.run(self.handshakes.lease(from.ip())).await.ok_or(TOO_MANY)?;
            drop(silent);

            let tls = Arc::clone(&self.tls.read().expect("the lock is not poisoned"));
            let stream = handshake.run(hello.into_stream(tls)).await.ok_or(TOO_MANY)??;
            Ok::<_, CloseReason>((Box::new(stream), handshake))
        });
        let (stream, mut handshake) = timeout(HANDSHAKE_TIMEOUT, accept).await??;

        let peer = Peer::from_chain(stream.get_ref().1.peer_certificates()).inspect_err(
            |error| tracing::warn!(%from, %error, "refused a certificate that is not a node's"),
        )?;
        let Some(identity) = peer.identity() else {
            // The connection counts as a handshake while it waits here.
            let mut lease =
                timeout(HANDSHAKE_TIMEOUT, handshake.run(self.anonymous.lease(from.ip())))
                    .await?
                    .ok_or(TOO_MANY)?;
            drop(handshake);
            return lease
                .run(Box::pin(self.serve_http(stream, peer, from, ANONYMOUS_LIFETIME)))
                .await
                .ok_or(TOO_MANY)?;
        };

        drop(handshake);
        let _reservation =
            self.node_connections.reserve(identity.node_id.clone(), 1).ok_or(TOO_MANY)?;

        // A duration instead of a wall-clock time, so that setting the clock closes no connection.
        let valid_for = identity.not_after.duration_since(SystemTime::now()).unwrap_or_default();
        self.serve_http(stream, peer, from, (valid_for + EXPIRED_GRACE).min(LIFETIME_MAX)).await
    }

    async fn serve_http(
        &self,
        stream: Box<TlsStream<TcpStream>>,
        peer: Peer,
        from: SocketAddr,
        lifetime: Duration,
    ) -> Result<(), CloseReason> {
        let (streams_max, stream_window_bytes, connection_window_bytes) = match peer {
            Peer::Anonymous => (4, 64 << 10, 64 << 10),
            Peer::Worker(_) => (64, 256 << 10, 512 << 10),
            Peer::Manager(_) => (1024, STREAM_WINDOW_BYTES, CONNECTION_WINDOW_BYTES),
        };

        let mut server = auto::Builder::new(TokioExecutor::new());
        server.http1().timer(TokioTimer::new()).max_buf_size(HEAD_BYTES_MAX);
        let mut http2 = server.http2();
        http2
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .initial_stream_window_size(stream_window_bytes)
            .initial_connection_window_size(connection_window_bytes)
            .max_frame_size(peer.identity().map(|_| DATA_FRAME_BYTES_MAX))
            .max_pending_accept_reset_streams(
                matches!(peer, Peer::Manager(_)).then_some(CANCELLED_CALLS_MAX),
            )
            .max_concurrent_streams(streams_max);
        if matches!(peer, Peer::Manager(_)) {
            // Managers forward API requests with the client's query and headers.
            http2.max_header_list_size(swarm_types::limits::REQUEST_HEAD_BYTES_MAX as u32);
        }

        // Not `Router::layer`, which copies every route for each connection.
        let router = self.router.clone();
        let service =
            hyper::service::service_fn(move |mut request: http::Request<hyper::body::Incoming>| {
                request.extensions_mut().insert(peer.clone());
                request.extensions_mut().insert(PeerAddr(from));
                router.clone().oneshot(request.map(Body::new))
            });

        timeout(lifetime, server.serve_connection(TokioIo::new(stream), service)).await?
    }
}
