//! Passes the requests of the web UI to the API port of a manager. The proxy adds no credential.
//!
//! Each request has its own connection, because a manager limits and closes connections per user.
//! The connection first asks whether the manager has a quorum, so the request itself is sent only
//! once.

use super::tls_client::build_client_config;
use crate::{
    body::{Body, BoxError, plain_page},
    headers,
    locks::Mutex,
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use http::{HeaderValue, Request, Response, StatusCode, Version, header};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use socket2::{SockRef, TcpKeepalive};
use std::{
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use swarm_routing::ManagerPorts;
use tokio::{net::TcpStream, sync::Semaphore, time::timeout};
use tokio_rustls::TlsConnector;

/// A manager needs two seconds to report a lost quorum.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// Longer than a manager waits for a node. It includes the time in the queue.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(150);
/// Ends the streams of a dead manager after seven seconds.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(3))
    .with_interval(Duration::from_secs(1))
    .with_retries(4);
/// Keepalive does not cover a connection with unacknowledged data.
const SEND_TIMEOUT: Duration = Duration::from_secs(7);
/// The requests of one address that wait for their response. Further ones queue, so that a stranger
/// cannot fill a manager's pool of connections without a credential, which all clients of this
/// proxy share.
const CLIENT_REQUESTS_MAX: usize = 16;

pub(crate) struct Managers {
    ports: ManagerPorts,
    connector: TlsConnector,
    /// The position of the last manager that had a quorum.
    preferred: AtomicUsize,
    queues: Mutex<HashMap<IpAddr, Weak<Semaphore>>>,
}

impl Managers {
    /// With an invalid root every handshake fails.
    pub(crate) fn new(ports: &ManagerPorts) -> Self {
        let config = build_client_config(Some(&ports.ca_certificate));
        Self {
            ports: ports.clone(),
            connector: Arc::new(config).into(),
            preferred: AtomicUsize::new(0),
            queues: Mutex::default(),
        }
    }

    pub(crate) async fn forward(&self, request: Request<Body>, client: IpAddr) -> Response<Body> {
        let result = timeout(RESPONSE_TIMEOUT, self.send(request, client))
            .await
            .unwrap_or_else(|elapsed| Err(elapsed.into()));
        result.unwrap_or_else(|error| {
            tracing::debug!(%error, "a request of the web UI failed");
            plain_page(StatusCode::BAD_GATEWAY, "No manager responds on its API port.")
        })
    }

    async fn send(
        &self,
        mut request: Request<Body>,
        client: IpAddr,
    ) -> Result<Response<Body>, BoxError> {
        let _permit = self.queue_of(client).acquire_owned().await?;

        *request.version_mut() = Version::HTTP_11;
        request.headers_mut().insert("x-real-ip", HeaderValue::try_from(client.to_string())?);
        let mut sender = self.choose().await?;
        let mut response = sender.send_request(request).await?;

        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            headers::remove_hop_by_hop(response.headers_mut());
        }
        Ok(response.map(Body::wrap))
    }

    fn queue_of(&self, client: IpAddr) -> Arc<Semaphore> {
        // One IPv6 host can use a whole /64.
        let source = if let IpAddr::V6(address) = client {
            Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into()
        } else {
            client
        };

        let mut queues = self.queues.lock();
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = queues
            .get(&source)
            .and_then(Weak::upgrade)
            .unwrap_or_else(|| Arc::new(Semaphore::new(CLIENT_REQUESTS_MAX)));
        queues.insert(source, Arc::downgrade(&queue));
        queue
    }

    /// Takes a manager without a quorum only if there is no other. The page then explains that
    /// state.
    async fn choose(&self) -> Result<SendRequest<Body>, BoxError> {
        let preferred = self.preferred.load(Ordering::Relaxed);
        let mut untried = (preferred..self.ports.hosts.len()).chain(0..preferred);
        let mut connects = FuturesUnordered::new();
        let mut fallback = Err("the cluster has no manager".into());

        loop {
            if let Some(position) = untried.next() {
                connects.push(async move {
                    let connected =
                        timeout(CONNECT_TIMEOUT, self.connect(&self.ports.hosts[position])).await;
                    (position, connected.unwrap_or_else(|elapsed| Err(elapsed.into())))
                });
            }

            match timeout(super::HEDGE_DELAY, connects.next()).await {
                Ok(Some((position, Ok((sender, true))))) => {
                    self.preferred.store(position, Ordering::Relaxed);
                    return Ok(sender);
                }
                Ok(Some((_, result))) => fallback = fallback.or(result.map(|(sender, _)| sender)),
                Ok(None) => return fallback,
                // No manager has responded within the delay, so the next one joins.
                Err(_) => {}
            }
        }
    }

    /// Also returns whether the manager has a quorum.
    async fn connect(&self, host: &str) -> Result<(SendRequest<Body>, bool), BoxError> {
        let tcp = TcpStream::connect((host, self.ports.port)).await?;
        tcp.set_nodelay(true)?;
        SockRef::from(&tcp).set_tcp_keepalive(&KEEPALIVE)?;
        SockRef::from(&tcp).set_tcp_user_timeout(Some(SEND_TIMEOUT))?;

        let tls = self.connector.connect(ManagerPorts::SERVER_NAME.try_into()?, tcp).await?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(tls)).await?;
        // The loop ends when the sender and the response are dropped. They also report its error.
        tokio::spawn(connection.with_upgrades());

        let probe = Request::head(ManagerPorts::HEALTH_PATH)
            .header(header::HOST, ManagerPorts::SERVER_NAME)
            .body(Body::empty())?;
        let has_quorum = sender.send_request(probe).await?.status().is_success();
        sender.ready().await?;
        Ok((sender, has_quorum))
    }
}
