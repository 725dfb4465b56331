//! Serves DNS over UDP and TCP on the gateway addresses, and inside the containers that have a
//! redirect.

mod handover;

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock, Weak};
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio::time;

use super::answer::{Decision, Transport, decide, decide_for, failure};
use super::limits::{Limits, Permit};
use super::redirect::{
    EMBEDDED_RESOLVER, LISTEN_ADDRESS, Redirect, load_rules, open_container, query_embedded,
};
use super::resolv_conf::ResolvConf;
use super::upstream::{Upstream, read_message, write_message};
use super::zone::{Client, Forward, Tables};
use crate::devices::netns::Netns;
use crate::error::Error;

const PORT: u16 = 53;
/// Concurrent forwarded queries, per client and in total. Each uses one of at least 1024 file
/// descriptors. Excess queries fail.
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

/// The node's DNS server. Dropping it closes its sockets.
#[derive(Debug)]
pub struct Server {
    shared: Arc<ServerState>,
    listeners: Mutex<HashMap<String, Listener>>,
    /// Their loops own them.
    sockets: Mutex<Vec<Weak<Sockets>>>,
}

#[derive(Debug)]
struct ServerState {
    tables: RwLock<Arc<Tables>>,
    host: ResolvConf,
    upstream: Upstream,
    forwards: Limits,
    streams: Limits,
}

/// The sockets of one network.
#[derive(Debug)]
struct Listener {
    namespace: u64,
    /// The loops of each address. Dropping them closes the sockets asynchronously.
    addresses: HashMap<IpAddr, JoinSet<()>>,
}

/// The sockets in one container. Dropping it closes them, and leaves the rules in place.
#[derive(Debug)]
pub struct RedirectListener {
    _loops: JoinSet<()>,
}

#[derive(Debug)]
struct Sockets {
    origin: QueryOrigin,
    datagrams: UdpSocket,
    streams: TcpListener,
}

/// The place at which a socket listens.
#[derive(Debug)]
enum QueryOrigin {
    /// The gateway of this network. The source address identifies the client.
    Gateway(String),
    Container(Redirect, Netns),
}

impl QueryOrigin {
    /// Returns the network and the address that identify the client of a query from `source`.
    fn client(&self, source: IpAddr) -> (&str, IpAddr) {
        match self {
            Self::Gateway(network) => (network, source),
            Self::Container(Redirect { client: (network, address), .. }, _) => (network, *address),
        }
    }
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
        };
        Self { shared: Arc::new(shared), listeners: Mutex::default(), sockets: Mutex::default() }
    }

    /// Replaces the tables, starting with the next query.
    pub fn publish(&self, tables: Tables) {
        *self.shared.tables.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(tables);
    }

    #[must_use]
    pub fn tables(&self) -> Arc<Tables> {
        self.shared.tables()
    }

    /// Listens on a network's gateway addresses, even if they are not assigned yet. Idempotent;
    /// reopens the sockets if the namespace was replaced. Needs a tokio runtime and blocks for a
    /// few system calls.
    pub fn listen(
        &self,
        network: &str,
        namespace: &Netns,
        addresses: &[IpAddr],
    ) -> Result<(), Error> {
        let id = namespace.id()?;
        let mut listeners = self.listeners.lock().unwrap_or_else(PoisonError::into_inner);
        let listener = listeners
            .entry(network.into())
            .or_insert_with(|| Listener { namespace: id, addresses: HashMap::new() });
        if listener.namespace != id {
            *listener = Listener { namespace: id, addresses: HashMap::new() };
        }

        listener.addresses.retain(|address, _| addresses.contains(address));
        for address in addresses {
            if !listener.addresses.contains_key(address) {
                let origin = QueryOrigin::Gateway(network.into());
                let (loops, _, _) = self.open(origin, namespace, (*address, PORT).into())?;
                listener.addresses.insert(*address, loops);
            }
        }
        Ok(())
    }

    /// Serves the queries of the container whose namespace is at `container`, and replaces its
    /// previous redirect. Returns `None` if that namespace does not exist. Needs a tokio runtime
    /// and blocks.
    pub fn redirect(
        &self,
        container: &Path,
        redirect: Redirect,
    ) -> Result<Option<RedirectListener>, Error> {
        let Some(namespace) = open_container(container)? else { return Ok(None) };
        let resolver = redirect.resolver;

        // The container may have its own server on port 53.
        let origin = QueryOrigin::Container(redirect, namespace.clone());
        let (loops, udp_port, tcp_port) =
            self.open(origin, &namespace, (LISTEN_ADDRESS, 0).into())?;

        namespace.enter(|| load_rules(resolver, udp_port, tcp_port))?;
        Ok(Some(RedirectListener { _loops: loops }))
    }

    /// Returns the loops, and the ports for UDP and for TCP.
    fn open(
        &self,
        origin: QueryOrigin,
        namespace: &Netns,
        at: SocketAddr,
    ) -> Result<(JoinSet<()>, u16, u16), Error> {
        let failed = |source| Error::Listen { address: at.ip(), source };
        let open = || {
            Ok((open(at, Type::DGRAM).map_err(failed)?, open(at, Type::STREAM).map_err(failed)?))
        };
        let (datagrams, streams) = namespace.enter(open)?;
        let datagrams = UdpSocket::from_std(datagrams.into()).map_err(failed)?;
        let streams = TcpListener::from_std(streams.into()).map_err(failed)?;

        let udp_port = datagrams.local_addr().map_err(failed)?.port();
        let tcp_port = streams.local_addr().map_err(failed)?.port();
        Ok((self.serve(Sockets { origin, datagrams, streams }), udp_port, tcp_port))
    }

    fn serve(&self, sockets: Sockets) -> JoinSet<()> {
        let sockets = Arc::new(sockets);
        let mut all = self.sockets.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|sockets| sockets.strong_count() > 0);
        all.push(Arc::downgrade(&sockets));

        let mut loops = JoinSet::new();
        loops.spawn(serve_datagrams(self.shared.clone(), sockets.clone()));
        loops.spawn(serve_streams(self.shared.clone(), sockets));
        loops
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

/// Binds a socket in the calling thread's namespace.
fn open(to: SocketAddr, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(to), kind, None)?;
    socket.set_nonblocking(true)?;

    // The address may not be assigned yet.
    match to.ip() {
        IpAddr::V4(_) => socket.set_freebind_v4(true)?,
        IpAddr::V6(_) => socket.set_freebind_v6(true)?,
    }

    // The standby of the previous agent may still have the port. The newer socket gets all
    // datagrams.
    if to.port() == PORT {
        socket.set_reuse_address(true)?;
        socket.set_reuse_port(kind == Type::STREAM)?;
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

    fn decide(
        &self,
        origin: &QueryOrigin,
        source: IpAddr,
        bytes: &[u8],
        transport: Transport,
    ) -> Action {
        let tables = self.tables();
        let (network, source) = origin.client(source);

        let decision = match origin {
            // The embedded resolver knows the container's other networks and its upstream servers.
            QueryOrigin::Container(Redirect { resolver: EMBEDDED_RESOLVER, .. }, container) => {
                let client = Client {
                    forward: Forward::Host,
                    ..tables.client(network, source).cloned().unwrap_or_default()
                };
                match decide_for(&tables, Some(&client), bytes, transport, rand::random()) {
                    Decision::ForwardToHost => {
                        let target = ForwardTarget::Embedded(container.clone());
                        return self.forward(source, bytes, target);
                    }
                    decision => decision,
                }
            }
            _ => decide(&tables, network, source, bytes, transport, rand::random()),
        };

        match decision {
            Decision::Ignore => Action::Ignore,
            Decision::Reply(reply) | Decision::Refuse(reply) => Action::Reply(reply),
            Decision::ForwardTo(servers) => {
                self.forward(source, bytes, ForwardTarget::Servers(servers.into()))
            }
            Decision::ForwardToHost => match self.host.servers() {
                Ok(servers) => self.forward(source, bytes, ForwardTarget::Servers(servers)),
                Err(error) => {
                    tracing::warn!(%error, "cannot read the host's resolv.conf");
                    Action::Reply(failure(bytes, ResponseCode::ServFail))
                }
            },
        }
    }

    fn forward(&self, source: IpAddr, bytes: &[u8], target: ForwardTarget) -> Action {
        match self.forwards.take(source) {
            Some(permit) => Action::ForwardTo(target, permit),
            None => Action::Reply(failure(bytes, ResponseCode::ServFail)),
        }
    }

    /// Returns the upstream response, or SERVFAIL if there is none.
    async fn query_upstream(
        &self,
        target: &ForwardTarget,
        query: &[u8],
        transport: Transport,
    ) -> Vec<u8> {
        let answer = match target {
            ForwardTarget::Servers(servers) => self.upstream.query(servers, query, transport).await,
            ForwardTarget::Embedded(container) => {
                let response = query_embedded(container, query, transport).await;
                if let Err(error) = &response {
                    tracing::debug!(%error, "the embedded resolver of a container did not respond");
                }
                response.ok()
            }
        };
        answer.unwrap_or_else(|| failure(query, ResponseCode::ServFail))
    }
}

enum Action {
    Ignore,
    Reply(Vec<u8>),
    ForwardTo(ForwardTarget, Permit),
}

enum ForwardTarget {
    Servers(Arc<[SocketAddr]>),
    /// dockerd's resolver in this container.
    Embedded(Netns),
}

async fn serve_datagrams(shared: Arc<ServerState>, sockets: Arc<Sockets>) {
    let Sockets { origin, datagrams: socket, .. } = &*sockets;
    let mut buffer = vec![0; QUERY_BYTES_MAX];
    let mut in_flight = JoinSet::new();
    loop {
        // Reap finished queries, so that the set does not grow.
        while in_flight.try_join_next().is_some() {}

        let (length, from) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            Err(error) => {
                tracing::warn!(?origin, %error, "cannot receive DNS queries");
                time::sleep(PAUSE_AFTER_ERROR).await;
                continue;
            }
        };

        let query = &buffer[..length];
        match shared.decide(origin, from.ip(), query, Transport::Udp) {
            Action::Ignore => {}
            // The client retries if the response is lost.
            Action::Reply(reply) => drop(socket.send_to(&reply, from).await),
            Action::ForwardTo(target, permit) => {
                let shared = shared.clone();
                let sockets = sockets.clone();
                let query = query.to_vec();
                in_flight.spawn(async move {
                    let answer = shared.query_upstream(&target, &query, Transport::Udp).await;
                    drop(sockets.datagrams.send_to(&answer, from).await);
                    drop(permit);
                });
            }
        }
    }
}

async fn serve_streams(shared: Arc<ServerState>, sockets: Arc<Sockets>) {
    let Sockets { origin, streams: listener, .. } = &*sockets;
    let mut streams = JoinSet::new();
    loop {
        while streams.try_join_next().is_some() {}

        match listener.accept().await {
            Ok((stream, from)) => {
                let (_, client) = origin.client(from.ip());
                if let Some(permit) = shared.streams.take(client) {
                    let shared = shared.clone();
                    let sockets = sockets.clone();
                    streams.spawn(async move {
                        // An error affects only this client's connection.
                        let _ = serve_stream(&shared, &sockets.origin, stream, from.ip()).await;
                        drop(permit);
                    });
                }
            }
            Err(error) => {
                tracing::warn!(?origin, %error, "cannot accept DNS queries");
                time::sleep(PAUSE_AFTER_ERROR).await;
            }
        }
    }
}

async fn serve_stream(
    shared: &ServerState,
    origin: &QueryOrigin,
    mut stream: TcpStream,
    client: IpAddr,
) -> io::Result<()> {
    stream.set_nodelay(true)?;

    let mut query = Vec::new();
    loop {
        time::timeout(IDLE_MAX, read_message(&mut stream, &mut query)).await??;
        let reply = match shared.decide(origin, client, &query, Transport::Tcp) {
            Action::Ignore => return Ok(()),
            Action::Reply(reply) => reply,
            Action::ForwardTo(target, _permit) => {
                shared.query_upstream(&target, &query, Transport::Tcp).await
            }
        };
        time::timeout(IDLE_MAX, write_message(&mut stream, &reply)).await??;
    }
}
