//! The simulated network. The seed decides which messages are delayed or lost, and partitions block
//! the rest.

use crate::{system::Rng, topology};
use axum::body::{Body, Bytes};
use futures_util::{StreamExt, future::BoxFuture, stream};
use http::{Request, Response};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, Mutex},
    time::{Duration, Instant, SystemTime},
};
use swarm_pki::{ClockFault, Peer};
use swarm_protocol::paths;
use swarm_rpc::RpcError;
use swarm_store::peer::Transport;
use tokio::sync::{mpsc, oneshot};

const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout of a host probe.
const HOST_TIMEOUT: Duration = Duration::from_secs(2);
/// A silent connection breaks after the keep-alive interval plus its timeout.
const BREAK_AFTER: Duration = Duration::from_secs(5);
/// The share of lost messages that break their connection. The others are retransmitted.
const BROKEN_PERCENT: usize = 25;
const RESENT_AFTER_MS: usize = 200;
const RESENT_MS_MAX: usize = 1400;
const LOSS_BETWEEN_SITES_PERCENT: usize = 3;
/// How often a blocked stream checks whether the partition has healed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Limits the chunks in flight per stream.
const CHUNKS_MAX: usize = 64;

pub(crate) struct Delivery {
    /// The caller's host.
    pub(crate) from: String,
    pub(crate) peer: Peer,
    pub(crate) request: Request<Body>,
    pub(crate) response_tx: oneshot::Sender<Response<Body>>,
}

/// The outcome of sending one message.
enum Transit {
    Refused,
    Cut,
    Lost,
    Arrives(Duration),
}

/// A stream that closes without `End` was reset.
enum Chunk {
    Bytes { bytes: Bytes, arrives_at: Instant },
    End,
}

struct Inner {
    rng: Rng,
    /// The listeners, by address.
    ports: BTreeMap<String, mpsc::UnboundedSender<Delivery>>,
    /// Blocked directions, as (from, to).
    cuts: BTreeSet<(String, String)>,
    /// These hosts drop connections instead of refusing them.
    powered_off: BTreeSet<String>,
    loss_percent: usize,
    delay_ms_max: usize,
    /// The site of each host. A host without a site is near all others.
    sites: BTreeMap<String, usize>,
    round_trip_between_sites: Duration,
}

/// All links. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Net(Arc<Mutex<Inner>>);

fn host_of(addr: &str) -> &str {
    addr.split(':').next().unwrap_or(addr)
}

impl Net {
    pub(crate) fn new(seed: u64) -> Self {
        let (ports, cuts, powered_off, sites, round_trip_between_sites) = Default::default();
        Self(Arc::new(Mutex::new(Inner {
            rng: Rng::new(seed),
            ports,
            cuts,
            powered_off,
            loss_percent: 0,
            delay_ms_max: 2,
            sites,
            round_trip_between_sites,
        })))
    }

    fn with<T>(&self, work: impl FnOnce(&mut Inner) -> T) -> T {
        work(&mut self.0.lock().expect("the lock is not poisoned"))
    }

    pub(crate) fn listen(&self, addr: &str) -> mpsc::UnboundedReceiver<Delivery> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.with(|n| n.ports.insert(addr.to_owned(), sender));
        receiver
    }

    pub(crate) fn close(&self, addr: &str) {
        self.with(|n| n.ports.remove(addr));
    }

    pub(crate) fn set_power(&self, host: &str, has_power: bool) {
        self.with(|n| {
            if has_power {
                n.powered_off.remove(host)
            } else {
                n.powered_off.insert(host.to_owned())
            }
        });
    }

    /// Messages from the one host to the other do not arrive.
    pub(crate) fn cut(&self, from: &str, to: &str) {
        self.with(|n| n.cuts.insert((from.to_owned(), to.to_owned())));
    }

    pub(crate) fn set_link_quality(&self, loss_percent: usize, delay_ms_max: usize) {
        self.with(|n| (n.loss_percent, n.delay_ms_max) = (loss_percent, delay_ms_max));
    }

    /// Puts the hosts into these sites, in the order of their indexes.
    pub(crate) fn set_sites(&self, sites: &[usize], round_trip: Duration) {
        self.with(|n| {
            n.sites = (0..).map(topology::host_ip).zip(sites.iter().copied()).collect();
            n.round_trip_between_sites = round_trip;
        });
    }

    pub(crate) fn heal_cuts(&self) {
        self.with(|n| n.cuts.clear());
    }

    fn transit(&self, from: &str, to: &str) -> Transit {
        self.with(|n| {
            if n.is_cut(from, to) {
                Transit::Cut
            } else {
                let is_lost = n.rng.percent(n.loss_percent);
                if is_lost && n.rng.percent(BROKEN_PERCENT) {
                    return Transit::Lost;
                }
                let again = if is_lost { RESENT_AFTER_MS + n.rng.below(RESENT_MS_MAX) } else { 0 };
                let delay = 1 + n.rng.below(n.delay_ms_max) + again;
                Transit::Arrives(Duration::from_millis(delay as u64) + n.draw_site_delay(from, to))
            }
        })
    }

    fn request_transit(&self, from: &str, to: &str) -> Transit {
        let refused = self.with(|n| !n.is_cut(from, host_of(to)) && !n.ports.contains_key(to));
        if refused { Transit::Refused } else { self.transit(from, host_of(to)) }
    }

    pub(crate) fn is_cut(&self, from: &str, to: &str) -> bool {
        self.with(|n| n.is_cut(from, to))
    }

    /// Delivers a body's chunks in order, each with a delay. The stream breaks after a long
    /// partition or when the sender crashes.
    pub(crate) fn stream_body(&self, body: Body, from: &str, to: &str) -> Body {
        let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
        let net = self.clone();
        let from = from.to_owned();
        let to = to.to_owned();
        tokio::spawn(forward(net.clone(), body, from.clone(), to.clone(), sender));
        let chunks = stream::unfold(Some(receiver), move |receiver| {
            let net = net.clone();
            let from = from.clone();
            let to = to.clone();
            async move {
                let mut receiver = receiver?;
                match receiver.recv().await {
                    Some(Chunk::Bytes { bytes, arrives_at }) => {
                        if let Some(delay) = arrives_at
                            .checked_duration_since(Instant::now())
                            .filter(|delay| !delay.is_zero())
                        {
                            tokio::time::sleep(delay).await;
                        }
                        Some((Ok(bytes), Some(receiver)))
                    }
                    Some(Chunk::End) => None,
                    None => {
                        if net.is_cut(&from, &to) {
                            tokio::time::sleep(BREAK_AFTER).await;
                        }
                        Some((Err(io::Error::from(io::ErrorKind::ConnectionReset)), None))
                    }
                }
            }
        });
        Body::from_stream(chunks)
    }
}

impl Inner {
    /// Returns the time of one way, with TCP's retransmissions.
    fn draw_site_delay(&mut self, from: &str, to: &str) -> Duration {
        if self.sites.get(from).zip(self.sites.get(to)).is_none_or(|(from, to)| from == to) {
            return Duration::ZERO;
        }
        let mut delay = self.round_trip_between_sites / 2;
        while self.rng.percent(LOSS_BETWEEN_SITES_PERCENT) {
            delay += self.round_trip_between_sites + Duration::from_millis(RESENT_AFTER_MS as u64);
        }
        delay
    }

    fn is_cut(&self, from: &str, to: &str) -> bool {
        from != to
            && (self.powered_off.contains(to)
                || self.powered_off.contains(from)
                || self.cuts.contains(&(from.to_owned(), to.to_owned())))
    }
}

async fn forward(net: Net, body: Body, from: String, to: String, sender: mpsc::Sender<Chunk>) {
    let mut chunks = body.into_data_stream();
    loop {
        let chunk = tokio::select! {
            chunk = chunks.next() => chunk,
            () = sender.closed() => return,
        };
        let chunk = match chunk {
            Some(Ok(bytes)) => Chunk::Bytes {
                bytes,
                arrives_at: Instant::now() + net.with(|n| n.draw_site_delay(&from, &to)),
            },
            Some(Err(_)) => return,
            None => Chunk::End,
        };
        let mut waited = Duration::ZERO;
        while net.is_cut(&from, &to) {
            if waited >= BREAK_AFTER {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            waited += POLL_INTERVAL;
        }
        let delay = net.with(|n| 1 + n.rng.below(n.delay_ms_max) as u64);
        tokio::time::sleep(Duration::from_millis(delay)).await;
        let is_end = matches!(chunk, Chunk::End);
        if sender.send(chunk).await.is_err() || is_end {
            return;
        }
    }
}

/// Sends the requests of one process.
#[derive(Clone)]
pub(crate) struct Connector {
    pub(crate) net: Net,
    pub(crate) host: String,
    /// The identity that servers see.
    pub(crate) peer: Peer,
}

impl Transport for Connector {
    fn send<'a>(
        &'a self,
        addr: &'a str,
        request: Request<Body>,
    ) -> BoxFuture<'a, Result<Response<Body>, RpcError>> {
        Box::pin(self.send_one(addr, request))
    }

    fn accepts_connections<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            // One round trip.
            for (from, to) in
                [(self.host.as_str(), host_of(addr)), (host_of(addr), self.host.as_str())]
            {
                match self.net.transit(from, to) {
                    Transit::Arrives(delay) => tokio::time::sleep(delay).await,
                    Transit::Refused | Transit::Cut | Transit::Lost => {
                        tokio::time::sleep(HOST_TIMEOUT).await;
                        return false;
                    }
                }
            }
            self.net.with(|n| n.ports.contains_key(addr))
        })
    }
}

impl Connector {
    pub(crate) async fn send_one(
        &self,
        to: &str,
        request: Request<Body>,
    ) -> Result<Response<Body>, RpcError> {
        let dial = |kind: io::ErrorKind| RpcError::connect(to, kind);
        let broken =
            || RpcError::Broken { addr: to.to_owned(), reason: "the connection broke".into() };
        // Like TLS, check the server's certificate against this host's clock.
        let now = SystemTime::now();
        let end = topology::certificate_expiry_of(host_of(to));
        if self.peer != Peer::Anonymous && end < now {
            tokio::time::sleep(Duration::from_millis(1)).await;
            return Err(RpcError::Clock(ClockFault::expired(now, end)));
        }
        let (parts, body) = request.into_parts();
        let body = match parts.uri.path() {
            paths::SESSION => self.net.stream_body(body, &self.host, host_of(to)),
            _ => Body::from(axum::body::to_bytes(body, usize::MAX).await.map_err(|_| broken())?),
        };
        match self.net.request_transit(&self.host, to) {
            Transit::Refused => {
                tokio::time::sleep(Duration::from_millis(1)).await;
                return Err(dial(io::ErrorKind::ConnectionRefused));
            }
            Transit::Cut => {
                tokio::time::sleep(DIAL_TIMEOUT).await;
                return Err(dial(io::ErrorKind::TimedOut));
            }
            Transit::Lost => {
                tokio::time::sleep(BREAK_AFTER).await;
                return Err(broken());
            }
            Transit::Arrives(delay) => tokio::time::sleep(delay).await,
        }
        let (response_tx, response_rx) = oneshot::channel();
        let delivery = Delivery {
            from: self.host.clone(),
            peer: self.peer.clone(),
            request: Request::from_parts(parts, body),
            response_tx,
        };
        let port = self.net.with(|n| n.ports.get(to).cloned());
        port.and_then(|port| port.send(delivery).ok()).ok_or_else(broken)?;
        let response = response_rx.await;
        match self.net.transit(host_of(to), &self.host) {
            Transit::Arrives(delay) => {
                tokio::time::sleep(delay).await;
                response.map_err(|_| broken())
            }
            Transit::Refused | Transit::Cut | Transit::Lost => {
                tokio::time::sleep(BREAK_AFTER).await;
                Err(broken())
            }
        }
    }
}
