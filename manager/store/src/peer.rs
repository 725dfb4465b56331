//! Sends requests to other managers. All modules share one connection per address.

mod latency;

pub use latency::QuorumLatency;

use axum::body::Body;
use futures_util::{FutureExt, future::BoxFuture, future::Shared};
use http::{Request, Response, Uri, header::CONTENT_TYPE};
use rustls::ClientConfig;
use std::{
    collections::{BTreeMap, HashMap},
    io,
    sync::{Arc, Mutex, RwLock},
    time::Duration,
};
use swarm_protocol::{Call, TargetMember};
use swarm_rpc::{ConnectOptions, Connection, RpcError, read_response};
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout},
};

/// A peer that accepts no TCP connection within this time counts as unreachable.
pub const DIAL_TIMEOUT: Duration = ConnectOptions::MANAGER.dial_timeout;
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// A member repeats its announcement more often than this, until the membership has its address.
const ANNOUNCEMENT_TTL: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// hyper delivers a response that arrived before its connection closed within this time.
const CLOSED_GRACE: Duration = Duration::from_millis(500);

/// Delivers requests to managers: over TLS in the daemon, over a virtual network in the simulation.
pub trait Transport: Send + Sync {
    /// Sends a request whose URI is a path. The response streams, and may have an error status.
    fn send<'a>(
        &'a self,
        addr: &'a str,
        request: Request<Body>,
    ) -> BoxFuture<'a, Result<Response<Body>, RpcError>>;

    /// Returns whether the address accepts a TCP connection. The kernel also accepts one for a
    /// manager that hangs.
    fn accepts_connections<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, bool>;
}

/// The client for all other managers.
pub struct Peers {
    transport: Arc<dyn Transport>,
    /// The same object as `transport`, except in tests and the simulation.
    pool: Option<Arc<ConnectionPool>>,
    reachability: Reachability,
    /// The last announced address of each Raft id, with the time of the announcement.
    announced: Mutex<BTreeMap<u64, (String, Instant)>>,
    latency: QuorumLatency,
}

impl Peers {
    /// `tls` presents this manager's certificate.
    #[must_use]
    pub fn new(tls: Arc<ClientConfig>) -> Self {
        let reachability = Reachability::default();
        let pool = Arc::new(ConnectionPool {
            tls: RwLock::new(tls),
            connections: Mutex::default(),
            alternates: Mutex::default(),
            reachability: reachability.clone(),
        });
        Self {
            transport: Arc::clone(&pool) as Arc<_>,
            pool: Some(pool),
            reachability,
            announced: Mutex::default(),
            latency: QuorumLatency::default(),
        }
    }

    /// The transport supplies the identity of the caller.
    #[must_use]
    pub fn with_transport(transport: Arc<dyn Transport>) -> Self {
        Self {
            transport,
            pool: None,
            reachability: Reachability::default(),
            announced: Mutex::default(),
            latency: QuorumLatency::default(),
        }
    }

    /// Replaces the TLS settings. Later requests open new connections.
    pub fn set_tls(&self, tls: Arc<ClientConfig>) {
        if let Some(pool) = &self.pool {
            *pool.tls.write().expect("the lock is not poisoned") = tls;
        }
        self.drop_connections();
    }

    /// See [`swarm_protocol::ManagerAddresses::alternates`].
    pub fn set_alternates(&self, alternates: BTreeMap<String, String>) {
        if let Some(pool) = &self.pool {
            *pool.alternates.lock().expect("the lock is not poisoned") = alternates;
        }
    }

    /// Makes later requests open new connections.
    pub fn drop_connections(&self) {
        if let Some(pool) = &self.pool {
            pool.connections.lock().expect("the lock is not poisoned").clear();
        }
    }

    /// Returns `None` with a custom transport.
    #[must_use]
    pub fn tls(&self) -> Option<Arc<ClientConfig>> {
        self.pool
            .as_ref()
            .map(|pool| Arc::clone(&pool.tls.read().expect("the lock is not poisoned")))
    }

    /// Returns whether the last dial or request reached the address; `None` before the first one.
    #[must_use]
    pub fn is_reachable(&self, addr: &str) -> Option<bool> {
        self.reachability.0.lock().expect("the lock is not poisoned").get(addr).copied()
    }

    pub fn latency(&self) -> &QuorumLatency {
        &self.latency
    }

    pub fn record_announcement(&self, raft_id: u64, addr: &str) {
        self.announced
            .lock()
            .expect("the lock is not poisoned")
            .insert(raft_id, (addr.to_owned(), Instant::now()));
    }

    /// Returns the address that a member announced recently, or else the `recorded` one from the
    /// membership.
    pub fn current_addr(&self, raft_id: u64, recorded: &str) -> String {
        let announced = self.announced.lock().expect("the lock is not poisoned");
        announced
            .get(&raft_id)
            .filter(|(_, at)| at.elapsed() < ANNOUNCEMENT_TTL)
            .map_or(recorded, |(addr, _)| addr)
            .to_owned()
    }

    /// See [`Transport::send`].
    pub async fn send(
        &self,
        addr: &str,
        request: Request<Body>,
    ) -> Result<Response<Body>, RpcError> {
        let result = self.transport.send(addr, request).await;
        self.reachability.record(addr, result.is_ok());
        result
    }

    /// See [`Transport::accepts_connections`].
    pub async fn accepts_connections(&self, addr: &str) -> bool {
        self.transport.accepts_connections(addr).await
    }

    /// Sends a request and decodes the response. The caller sets the timeout.
    pub async fn call<C: Call>(
        &self,
        addr: &str,
        request: &C::Request,
    ) -> Result<C::Response, RpcError> {
        self.call_at::<C>(addr, C::PATH, request).await
    }

    /// Like [`Self::call`], for a call that only the Raft member `raft_id` may handle.
    pub async fn call_member<C: Call>(
        &self,
        addr: &str,
        raft_id: u64,
        request: &C::Request,
    ) -> Result<C::Response, RpcError> {
        let path = TargetMember { to: raft_id }.append_to(C::PATH);
        self.call_at::<C>(addr, &path, request).await
    }

    async fn call_at<C: Call>(
        &self,
        addr: &str,
        path: &str,
        request: &C::Request,
    ) -> Result<C::Response, RpcError> {
        let encoded = C::encode_request(request).map_err(|e| RpcError::codec(addr, e))?;
        let mut head = Request::builder().method(C::METHOD).uri(path);
        if let Some(content_type) = C::CONTENT_TYPE {
            head = head.header(CONTENT_TYPE, content_type);
        }
        let request = head.body(Body::from(encoded)).map_err(|e| RpcError::codec(addr, e))?;

        let response = self.send(addr, request).await?;
        let body = read_response(addr, response, RESPONSE_BYTES_MAX).await?;
        C::decode_response(&body).map_err(|e| RpcError::codec(addr, e))
    }
}

/// The outcome of the last dial or request, by address.
#[derive(Clone, Default)]
struct Reachability(Arc<Mutex<HashMap<String, bool>>>);

impl Reachability {
    fn record(&self, addr: &str, is_reachable: bool) {
        self.0.lock().expect("the lock is not poisoned").insert(addr.to_owned(), is_reachable);
    }
}

/// An open connection, or a dial in progress.
type SharedConnection = Shared<BoxFuture<'static, Result<Arc<Connection<Body>>, RpcError>>>;

struct ConnectionPool {
    tls: RwLock<Arc<ClientConfig>>,
    connections: Mutex<HashMap<String, SharedConnection>>,
    alternates: Mutex<BTreeMap<String, String>>,
    reachability: Reachability,
}

impl Transport for ConnectionPool {
    fn send<'a>(
        &'a self,
        addr: &'a str,
        request: Request<Body>,
    ) -> BoxFuture<'a, Result<Response<Body>, RpcError>> {
        Box::pin(self.send_at_most_once(addr, request))
    }

    fn accepts_connections<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            match self.alternate(addr) {
                Some(alternate) if accepts_connections(&alternate).await => true,
                _ => accepts_connections(addr).await,
            }
        })
    }
}

impl ConnectionPool {
    fn alternate(&self, addr: &str) -> Option<String> {
        self.alternates.lock().expect("the lock is not poisoned").get(addr).cloned()
    }

    async fn send_at_most_once(
        &self,
        addr: &str,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, RpcError> {
        let path = request.uri().path_and_query().map_or("/", |p| p.as_str());
        *request.uri_mut() =
            format!("https://{addr}{path}").parse::<Uri>().map_err(|e| RpcError::codec(addr, e))?;

        let mut is_retry = false;
        loop {
            let connection = self.connection(addr).await?;
            let mut sender = connection.sender();

            // A request that is queued while the connection closes stays in hyper's queue as long
            // as a sender exists, and the pool keeps one. This happens when the peer rejects our
            // certificate, which a TLS client learns only after its handshake.
            let result = tokio::select! {
                biased;
                result = sender.try_send_request(request) => result,
                () = connection.closed().then(|()| sleep(CLOSED_GRACE)) => {
                    return Err(RpcError::broken(addr, &io::Error::from(io::ErrorKind::ConnectionAborted)));
                }
            };
            let mut error = match result {
                Ok(response) => return Ok(response.map(Body::new)),
                Err(error) => error,
            };

            // hyper returns the request only if it was never sent, for example after a restart of
            // the peer.
            match error.take_message() {
                Some(unsent) if !is_retry => request = unsent,
                Some(_) => {
                    return Err(RpcError::connect(addr, io::Error::other(error.into_error())));
                }
                None => return Err(RpcError::broken(addr, &error.into_error())),
            }
            is_retry = true;
        }
    }

    /// Returns the shared connection, and replaces it if it has closed. At most one dial per
    /// address runs at a time.
    fn connection(&self, addr: &str) -> SharedConnection {
        let mut connections = self.connections.lock().expect("the lock is not poisoned");
        if let Some(connection) = connections.get(addr)
            && connection
                .peek()
                .is_none_or(|result| result.as_ref().is_ok_and(|open| !open.is_closed()))
        {
            return connection.clone();
        }
        let tls = Arc::clone(&self.tls.read().expect("the lock is not poisoned"));
        let connection =
            dial(addr.to_owned(), self.alternate(addr), tls, self.reachability.clone())
                .boxed()
                .shared();
        // The dial outlives its callers, whose timeouts may be shorter than a handshake.
        tokio::spawn(connection.clone());
        connections.insert(addr.to_owned(), connection.clone());
        connection
    }
}

async fn dial(
    addr: String,
    alternate: Option<String>,
    tls: Arc<ClientConfig>,
    reachability: Reachability,
) -> Result<Arc<Connection<Body>>, RpcError> {
    // The advertised address comes first, because the alternate one may be a load balancer that
    // leads to any manager.
    let result = match (open_connection(&addr, Arc::clone(&tls)).await, alternate) {
        (Err(_), Some(alternate)) => open_connection(&alternate, tls).await.map(Arc::new),
        (result, _) => result.map(Arc::new),
    };
    reachability.record(&addr, result.is_ok());
    result
}

async fn open_connection(addr: &str, tls: Arc<ClientConfig>) -> Result<Connection<Body>, RpcError> {
    match Connection::open(addr, tls, swarm_pki::manager_server_name(), ConnectOptions::MANAGER)
        .await
    {
        // The HTTP/2 handshake failed, so no request was sent.
        Err(RpcError::Broken { addr, reason }) => Err(RpcError::Connect { addr, reason }),
        result => result,
    }
}

async fn accepts_connections(addr: &str) -> bool {
    matches!(timeout(PROBE_TIMEOUT, TcpStream::connect(addr)).await, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_hung_manager_accepts_connections_and_a_stopped_one_does_not() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let addr = listener.local_addr().expect("an address").to_string();
        // The listener never calls `accept`, like a hung manager.
        assert!(accepts_connections(&addr).await);
        drop(listener);
        assert!(!accepts_connections(&addr).await, "refused by the host itself");
    }
}
