//! Serves DNS over UDP and TCP on the gateway addresses.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio::time;

use super::answer::{Decision, Transport, decide, failure};
use super::limits::{Limits, Permit};
use super::resolv_conf::ResolvConf;
use super::upstream::{Upstream, read_message, write_message};
use super::zone::Tables;
use crate::error::Error;
use crate::netns::Netns;

const PORT: u16 = 53;
/// Concurrent forwarded queries, per client and in total. Each uses one of at least 1024 file descriptors. Excess queries fail.
const FORWARDS_MAX: (usize, usize) = (128, 512);
/// Open TCP connections, per client and in total. Excess connections are closed.
const STREAMS_MAX: (usize, usize) = (16, 128);
/// An idle TCP connection is closed after this time.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// A longer UDP query is truncated and then rejected as malformed.
const QUERY_BYTES_MAX: usize = 4096;
const BACKLOG: i32 = 128;
/// Keeps a persistent socket error from spinning a CPU.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(100);

/// Query counts since the server was created.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters {
    pub answered: u64,
    pub forwarded: u64,
    /// Forwarded queries that got no response or exceeded a limit.
    pub failed: u64,
    /// Queries from unknown sources.
    pub refused: u64,
}

/// The node's DNS server. Dropping it closes its sockets.
#[derive(Debug)]
pub struct Server {
    shared: Arc<ServerState>,
    listeners: Mutex<HashMap<String, Listener>>,
}

#[derive(Debug)]
struct ServerState {
    tables: RwLock<Arc<Tables>>,
    host: ResolvConf,
    upstream: Upstream,
    forwards: Limits,
    streams: Limits,
    counts: AtomicCounters,
}

#[derive(Debug, Default)]
struct AtomicCounters {
    answered: AtomicU64,
    forwarded: AtomicU64,
    failed: AtomicU64,
    refused: AtomicU64,
}

/// The sockets of one network.
#[derive(Debug)]
struct Listener {
    namespace: u64,
    /// The loops of each address. Dropping them closes the sockets asynchronously.
    addresses: HashMap<IpAddr, JoinSet<()>>,
}

impl Server {
    /// Creates a server without tables or sockets. `resolv_conf` is the path of the host's file.
    #[must_use]
    pub fn new(resolv_conf: PathBuf) -> Self {
        let shared = ServerState {
            tables: RwLock::default(),
            host: ResolvConf::new(resolv_conf),
            upstream: Upstream::default(),
            forwards: Limits::new(FORWARDS_MAX.0, FORWARDS_MAX.1),
            streams: Limits::new(STREAMS_MAX.0, STREAMS_MAX.1),
            counts: AtomicCounters::default(),
        };
        Self { shared: Arc::new(shared), listeners: Mutex::default() }
    }

    /// Replaces the tables, starting with the next query.
    pub fn publish(&self, tables: Tables) {
        *self.shared.tables.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(tables);
    }

    #[must_use]
    pub fn tables(&self) -> Arc<Tables> {
        self.shared.tables()
    }

    #[must_use]
    pub fn counters(&self) -> Counters {
        let counts = &self.shared.counts;
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        Counters {
            answered: read(&counts.answered),
            forwarded: read(&counts.forwarded),
            failed: read(&counts.failed),
            refused: read(&counts.refused),
        }
    }

    /// Listens on a network's gateway addresses, even if they are not assigned yet. Idempotent; reopens the sockets if the namespace was
    /// replaced. Needs a tokio runtime and blocks for a few system calls.
    pub fn listen(&self, network: &str, namespace: &Netns, addresses: &[IpAddr]) -> Result<(), Error> {
        let id = namespace.id()?;
        let mut listeners = self.listeners.lock().unwrap_or_else(PoisonError::into_inner);
        let listener = listeners.entry(network.into()).or_insert_with(|| Listener { namespace: id, addresses: HashMap::new() });
        if listener.namespace != id {
            *listener = Listener { namespace: id, addresses: HashMap::new() };
        }
        listener.addresses.retain(|address, _| addresses.contains(address));
        for address in addresses {
            if !listener.addresses.contains_key(address) {
                listener.addresses.insert(*address, self.open(network, namespace, *address)?);
            }
        }
        Ok(())
    }

    fn open(&self, network: &str, namespace: &Netns, address: IpAddr) -> Result<JoinSet<()>, Error> {
        let failed = |source| Error::Listen { address, source };
        let open = || Ok((open(address, Type::DGRAM).map_err(failed)?, open(address, Type::STREAM).map_err(failed)?));
        let (datagrams, streams) = namespace.enter(open)?;
        let datagrams = UdpSocket::from_std(datagrams.into()).map_err(failed)?;
        let streams = TcpListener::from_std(streams.into()).map_err(failed)?;
        let mut loops = JoinSet::new();
        loops.spawn(serve_datagrams(self.shared.clone(), network.into(), datagrams));
        loops.spawn(serve_streams(self.shared.clone(), network.into(), streams));
        Ok(loops)
    }

    pub fn close(&self, network: &str) {
        self.listeners.lock().unwrap_or_else(PoisonError::into_inner).remove(network);
    }

    /// Returns the ids of the networks that have a listener.
    #[must_use]
    pub fn listening(&self) -> Vec<String> {
        self.listeners.lock().unwrap_or_else(PoisonError::into_inner).keys().cloned().collect()
    }
}

/// A socket bound to port 53 of an address, in the calling thread's namespace.
fn open(address: IpAddr, kind: Type) -> io::Result<Socket> {
    let to = SocketAddr::new(address, PORT);
    let socket = Socket::new(Domain::for_address(to), kind, None)?;
    socket.set_nonblocking(true)?;
    // The address may not be assigned yet.
    match address {
        IpAddr::V4(_) => socket.set_freebind_v4(true)?,
        IpAddr::V6(_) => socket.set_freebind_v6(true)?,
    }
    if kind == Type::STREAM {
        socket.set_reuse_address(true)?;
    }
    socket.bind(&to.into())?;
    if kind == Type::STREAM {
        socket.listen(BACKLOG)?;
    }
    Ok(socket)
}

impl ServerState {
    fn tables(&self) -> Arc<Tables> {
        self.tables.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn decide(&self, network: &str, source: IpAddr, bytes: &[u8], transport: Transport) -> Action {
        let count = |count: &AtomicU64| count.fetch_add(1, Ordering::Relaxed);
        match decide(&self.tables(), network, source, bytes, transport, rand::random()) {
            Decision::Ignore => Action::Ignore,
            Decision::Reply(reply) => {
                count(&self.counts.answered);
                Action::Reply(reply)
            }
            Decision::Refuse(reply) => {
                count(&self.counts.refused);
                Action::Reply(reply)
            }
            Decision::ForwardTo(servers) => self.forward(source, bytes, servers.into()),
            Decision::ForwardToHost => match self.host.servers() {
                Ok(servers) => self.forward(source, bytes, servers),
                Err(error) => {
                    tracing::warn!(%error, "cannot read the host's resolv.conf");
                    self.fail(bytes)
                }
            },
        }
    }

    fn forward(&self, source: IpAddr, bytes: &[u8], servers: Arc<[SocketAddr]>) -> Action {
        self.counts.forwarded.fetch_add(1, Ordering::Relaxed);
        match self.forwards.take(source) {
            Some(permit) => Action::ForwardTo(servers, permit),
            None => self.fail(bytes),
        }
    }

    fn fail(&self, bytes: &[u8]) -> Action {
        self.counts.failed.fetch_add(1, Ordering::Relaxed);
        Action::Reply(failure(bytes, ResponseCode::ServFail))
    }

    /// Returns the upstream response, or SERVFAIL if there is none.
    async fn query_upstream(&self, servers: &[SocketAddr], query: &[u8], transport: Transport) -> Vec<u8> {
        if let Some(answer) = self.upstream.query(servers, query, transport).await {
            return answer;
        }
        self.counts.failed.fetch_add(1, Ordering::Relaxed);
        failure(query, ResponseCode::ServFail)
    }
}

enum Action {
    Ignore,
    Reply(Vec<u8>),
    ForwardTo(Arc<[SocketAddr]>, Permit),
}

async fn serve_datagrams(shared: Arc<ServerState>, network: Arc<str>, socket: UdpSocket) {
    let socket = Arc::new(socket);
    let mut buffer = vec![0; QUERY_BYTES_MAX];
    let mut in_flight = JoinSet::new();
    loop {
        // Reap finished queries, so that the set does not grow.
        while in_flight.try_join_next().is_some() {}
        let (length, from) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            Err(error) => {
                tracing::warn!(%network, %error, "cannot receive DNS queries");
                time::sleep(PAUSE_AFTER_ERROR).await;
                continue;
            }
        };
        let query = &buffer[..length];
        match shared.decide(&network, from.ip(), query, Transport::Udp) {
            Action::Ignore => {}
            // The client retries if the response is lost.
            Action::Reply(reply) => drop(socket.send_to(&reply, from).await),
            Action::ForwardTo(servers, permit) => {
                let (shared, socket, query) = (shared.clone(), socket.clone(), query.to_vec());
                in_flight.spawn(async move {
                    let answer = shared.query_upstream(&servers, &query, Transport::Udp).await;
                    drop(socket.send_to(&answer, from).await);
                    drop(permit);
                });
            }
        }
    }
}

async fn serve_streams(shared: Arc<ServerState>, network: Arc<str>, listener: TcpListener) {
    let mut streams = JoinSet::new();
    loop {
        while streams.try_join_next().is_some() {}
        match listener.accept().await {
            Ok((stream, from)) => {
                if let Some(permit) = shared.streams.take(from.ip()) {
                    let (shared, network) = (shared.clone(), network.clone());
                    streams.spawn(async move {
                        // An error affects only this client's connection.
                        let _ = serve_stream(&shared, &network, stream, from.ip()).await;
                        drop(permit);
                    });
                }
            }
            Err(error) => {
                tracing::warn!(%network, %error, "cannot accept DNS queries");
                time::sleep(PAUSE_AFTER_ERROR).await;
            }
        }
    }
}

async fn serve_stream(shared: &ServerState, network: &str, mut stream: TcpStream, client: IpAddr) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut query = Vec::new();
    loop {
        time::timeout(IDLE_MAX, read_message(&mut stream, &mut query)).await??;
        let reply = match shared.decide(network, client, &query, Transport::Tcp) {
            Action::Ignore => return Ok(()),
            Action::Reply(reply) => reply,
            Action::ForwardTo(servers, _permit) => shared.query_upstream(&servers, &query, Transport::Tcp).await,
        };
        time::timeout(IDLE_MAX, write_message(&mut stream, &reply)).await??;
    }
}
