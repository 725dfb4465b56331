//! Opens one connection to a manager and sends requests on it.

use crate::RpcError;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use http::{Method, Request, Response, header};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::{
    body::{Body, Incoming},
    client::conn::http2,
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::ClientConfig;
use rustls_pki_types::{CertificateDer, ServerName};
use std::{error::Error, io, net::SocketAddr, sync::Arc, time::Duration};
use swarm_pki::{ClockFault, NodeIdentity};
use swarm_protocol::Call;
use tokio::{
    net::TcpStream,
    sync::watch,
    time::{sleep, timeout},
};
use tokio_rustls::TlsConnector;

/// The HTTP/2 flow-control windows between managers. They are fixed, because hyper's adaptive
/// windows add a ping to every message.
pub const STREAM_WINDOW_BYTES: u32 = 1 << 20;
pub const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
/// The largest HTTP/2 frame that a node or a manager accepts. Each frame of a file or an image
/// costs a wake-up on every hop.
pub const DATA_FRAME_BYTES_MAX: u32 = 128 << 10;
const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The manager may have to forward the request to the leader and wait for a commit.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Certificates and lists of managers are far smaller.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

type BoxError = Box<dyn Error + Send + Sync>;

/// The connection settings in which agents and managers differ.
#[derive(Debug, Clone, Copy)]
pub struct ConnectOptions {
    /// Limits the TCP handshake, which takes one round trip.
    pub dial_timeout: Duration,
    /// The delay before another TCP attempt starts next to the pending ones.
    redial_after: Duration,
    ping_interval: Duration,
    ping_timeout: Duration,
    /// A pooled connection is also pinged while idle, and uses the fixed windows.
    is_pooled: bool,
}

impl ConnectOptions {
    pub const AGENT: Self = Self {
        dial_timeout: Duration::from_secs(5),
        // The kernel retransmits a lost SYN only after 1, 3 and 7 s. A host whose network has just
        // returned must reconnect sooner.
        redial_after: Duration::from_millis(500),
        // Their sum is shorter than the grace period in which an agent must find another manager.
        ping_interval: Duration::from_secs(3),
        ping_timeout: Duration::from_secs(4),
        is_pooled: false,
    };
    /// A broken stream cannot resume, so it tolerates as long a silence as the manager does.
    pub const NODE_STREAM: Self = Self {
        ping_interval: Duration::from_secs(5),
        ping_timeout: Duration::from_secs(10),
        ..Self::AGENT
    };
    pub const MANAGER: Self = Self {
        dial_timeout: Duration::from_secs(1),
        redial_after: Duration::MAX,
        ping_interval: Duration::from_secs(2),
        ping_timeout: Duration::from_secs(3),
        is_pooled: true,
    };
}

/// An open connection whose requests have bodies of type `B`.
pub struct Connection<B = Full<Bytes>> {
    sender: http2::SendRequest<B>,
    /// The loop that drives the connection holds the sender, and never sends.
    closed_rx: watch::Receiver<()>,
    addr: String,
    local_addr: SocketAddr,
    peer_chain: Vec<CertificateDer<'static>>,
}

impl<B: Body<Data: Send, Error: Into<BoxError>> + Send + Unpin + 'static> Connection<B> {
    /// Connects to `addr` (`HOST:PORT`). Spawns a loop that drives the connection until it closes.
    pub async fn open(
        addr: &str,
        tls: Arc<ClientConfig>,
        name: ServerName<'static>,
        options: ConnectOptions,
    ) -> Result<Self, RpcError> {
        let connect_error = |cause: io::Error| RpcError::connect(addr, cause);
        let tcp = match timeout(options.dial_timeout, dial(addr, options.redial_after)).await {
            Ok(dialed) => dialed.map_err(connect_error)?,
            Err(elapsed) => return Err(connect_error(elapsed.into())),
        };
        tcp.set_nodelay(true).map_err(connect_error)?;
        let local_addr = tcp.local_addr().map_err(connect_error)?;

        let handshake = TlsConnector::from(tls).connect(name, tcp);
        let stream = match timeout(TLS_HANDSHAKE_TIMEOUT, handshake).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(cause)) => return Err(classify_tls_error(addr, &cause)),
            Err(elapsed) => return Err(classify_tls_error(addr, &elapsed.into())),
        };
        let (_, tls_session) = stream.get_ref();
        let peer_chain = tls_session.peer_certificates().unwrap_or_default().to_vec();

        let (sender, connection) = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(options.ping_interval)
            .keep_alive_timeout(options.ping_timeout)
            .keep_alive_while_idle(options.is_pooled)
            .initial_stream_window_size(options.is_pooled.then_some(STREAM_WINDOW_BYTES))
            .initial_connection_window_size(options.is_pooled.then_some(CONNECTION_WINDOW_BYTES))
            .max_frame_size(DATA_FRAME_BYTES_MAX)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(|cause| RpcError::broken(addr, &cause))?;

        let (closed_tx, closed_rx) = watch::channel(());
        let manager = addr.to_owned();
        tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%manager, %error, "the connection to a manager failed");
            }
            drop(closed_tx);
        });

        Ok(Self { sender, closed_rx, addr: addr.to_owned(), local_addr, peer_chain })
    }

    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Returns the identity in the manager's certificate.
    #[must_use]
    pub fn peer_identity(&self) -> Option<NodeIdentity> {
        swarm_pki::peer_identity(&self.peer_chain).ok()
    }

    /// Returns a handle for concurrent requests, without timeouts and status checks.
    #[must_use]
    pub fn sender(&self) -> http2::SendRequest<B> {
        self.sender.clone()
    }

    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.sender.is_closed() || self.closed_rx.has_changed().is_err()
    }

    /// Waits until the connection has closed.
    pub async fn closed(&self) {
        let _ = self.closed_rx.clone().changed().await;
    }

    /// Sends a request and returns the streaming response. An error status becomes
    /// [`RpcError::Status`]. The caller sets the timeout.
    pub async fn send(
        &mut self,
        method: Method,
        path: &str,
        content_type: &str,
        body: B,
    ) -> Result<Response<Incoming>, RpcError> {
        let request = Request::builder()
            .method(method)
            .uri(format!("https://swarm-manager{path}"))
            .header(header::CONTENT_TYPE, content_type)
            .body(body)
            .expect("paths and content types are constants");

        let response = self
            .sender
            .send_request(request)
            .await
            .map_err(|cause| RpcError::broken(&self.addr, &cause))?;
        if response.status().is_success() {
            return Ok(response);
        }

        // The body describes the error, so reading it never succeeds.
        let reading = read_response(&self.addr, response, RESPONSE_BYTES_MAX);
        match timeout(REQUEST_TIMEOUT, reading).await {
            Ok(Err(error)) => Err(error),
            Ok(Ok(_)) | Err(_) => Err(RpcError::Timeout { addr: self.addr.clone() }),
        }
    }
}

impl Connection {
    /// Sends the request, and waits up to 15 s for the whole response.
    pub async fn call<C: Call>(&mut self, request: &C::Request) -> Result<C::Response, RpcError> {
        let body =
            C::encode_request(request).map_err(|cause| RpcError::codec(&self.addr, cause))?;
        let content_type = C::CONTENT_TYPE.unwrap_or("application/json");

        let response = self.exchange(C::METHOD, C::PATH, content_type, body).await?;
        C::decode_response(&response).map_err(|cause| RpcError::codec(&self.addr, cause))
    }

    async fn exchange(
        &mut self,
        method: Method,
        path: &str,
        content_type: &str,
        body: Vec<u8>,
    ) -> Result<Bytes, RpcError> {
        let addr = self.addr.clone();
        let call = async {
            let response = self.send(method, path, content_type, body.into()).await?;
            read_response(&addr, response, RESPONSE_BYTES_MAX).await
        };

        let result = timeout(REQUEST_TIMEOUT, call).await;
        result.map_err(|_| RpcError::Timeout { addr })?
    }
}

/// Reads a whole response from the manager at `addr`. An error status becomes [`RpcError::Status`].
pub async fn read_response<B: Body<Error: Error + Send + Sync + 'static>>(
    addr: &str,
    response: Response<B>,
    bytes_max: usize,
) -> Result<Bytes, RpcError> {
    let (head, body) = response.into_parts();
    match Limited::new(body, bytes_max).collect().await {
        Ok(body) if head.status.is_success() => Ok(body.to_bytes()),
        Ok(body) => Err(RpcError::from_response(head.status, &head.headers, &body.to_bytes())),
        Err(cause) if cause.is::<LengthLimitError>() => Err(RpcError::codec(addr, cause)),
        Err(cause) => Err(RpcError::broken(addr, &*cause)),
    }
}

/// A certificate that is not valid at this time points to a wrong clock, which has its own error.
fn classify_tls_error(addr: &str, cause: &io::Error) -> RpcError {
    match ClockFault::from_connection_error(cause) {
        Some(fault) => RpcError::Clock(fault),
        None => RpcError::Tls { addr: addr.to_owned(), reason: cause.to_string() },
    }
}

/// Starts staggered TCP attempts and returns the first result. A refused or unroutable attempt
/// stands for all of them.
async fn dial(addr: &str, redial_after: Duration) -> io::Result<TcpStream> {
    let mut attempts = FuturesUnordered::new();
    loop {
        attempts.push(TcpStream::connect(addr));
        // Both are cancel-safe.
        tokio::select! {
            Some(result) = attempts.next() => return result,
            () = sleep(redial_after) => {}
        }
    }
}
