//! Opens and closes the port as the settings say, keeps its certificate current, and accepts its
//! connections.

use super::{Port, authentication::Peer, connection::Connection, limits::source_of};
use crate::{
    context::PortStatus,
    users::credentials::{LOOPBACK_NAMES, Proof, user_ca},
};
use anyhow::Context as _;
use futures_util::future::BoxFuture;
use rustls::{ServerConfig, server::Acceptor};
use socket2::{SockRef, TcpKeepalive};
use std::{
    collections::BTreeSet,
    convert::Infallible,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};
use swarm_admission::port_addresses::host_of;
use swarm_pki::UserCa;
use swarm_protocol::{Caller, ManagerAddresses};
use swarm_store::connection_limits::{
    descriptors,
    host_pool::{HostPool, Lease},
};
use swarm_types::{Finding, validate::is_api_host};
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    sync::{Semaphore, watch},
    time::{sleep, timeout},
};
use tokio_rustls::LazyConfigAcceptor;
use tokio_util::sync::CancellationToken;

const BIND_RETRY_DELAY: Duration = Duration::from_secs(1);
const BACKLOG: u32 = 1024;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The size of each pool. A further connection evicts one of the address that has the most.
const STRANGERS_MAX: usize = 256;
/// The next handshake replaces an older certificate, which is valid for 90 days.
const CERTIFICATE_AGE_MAX: Duration = Duration::from_secs(86_400);
/// Ends the silent streams of a client that has vanished.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(60)).with_interval(Duration::from_secs(10));

impl Port {
    /// Follows the settings of the cluster until the store stops. `fault_tx` says why the port is
    /// not open.
    pub fn listen(
        self,
        addresses_rx: watch::Receiver<ManagerAddresses>,
        fault_tx: watch::Sender<Option<Finding>>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut cluster_rx = self.context.store.watch_cluster();
            let desired = || self.context.store.state().api_port().map(|api| api.port);
            let status_tx = &self.context.port_status_tx;

            loop {
                let number = desired();
                let serve = async {
                    let Some(number) = number else { return std::future::pending().await };
                    let listener = bind_with_retries(number, &fault_tx, status_tx).await;
                    self.accept(listener, addresses_rx.clone()).await
                };
                let change = async {
                    while desired() == number {
                        cluster_rx.changed().await.ok()?;
                    }
                    Some(())
                };

                tokio::select! {
                    never = serve => match never {},
                    change = change => if change.is_none() { return },
                }
                fault_tx.send_replace(None);
                status_tx.send_replace(PortStatus::Closed);
            }
        })
    }

    /// Dropping the future closes the port and stops its connections.
    pub(crate) async fn accept(
        &self,
        listener: TcpListener,
        addresses_rx: watch::Receiver<ManagerAddresses>,
    ) -> Infallible {
        // The other descriptors stay free for the nodes.
        let connections_max = descriptors::connections_max().div_ceil(2);
        let connections = Arc::new(Semaphore::new(connections_max));
        let pool_size = (connections_max / 6).clamp(1, STRANGERS_MAX);
        let silent = HostPool::new(pool_size);
        let handshakes = HostPool::new(pool_size);
        let strangers = HostPool::new(pool_size);

        let stop = CancellationToken::new();
        let _stop_on_drop = stop.clone().drop_guard();
        let server = Arc::new(TlsServer {
            port: self.clone(),
            addresses_rx,
            certificate: Mutex::default(),
            handshakes,
            strangers,
            stop,
        });

        loop {
            let permit = Arc::clone(&connections)
                .acquire_owned()
                .await
                .expect("the semaphore is never closed");
            let (tcp, from, descriptor) = descriptors::accept(&listener).await;
            let lease = silent.lease(source_of(from.ip())).await;

            let server = Arc::clone(&server);
            tokio::spawn(async move {
                if let Err(reason) = server.serve(tcp, from.ip(), lease).await {
                    tracing::debug!(%from, %reason, "closed a connection to the API port");
                }
                drop((permit, descriptor));
            });
        }
    }
}

async fn bind_with_retries(
    port: u16,
    fault_tx: &watch::Sender<Option<Finding>>,
    status_tx: &watch::Sender<PortStatus>,
) -> TcpListener {
    const ADVICE: &str =
        "Stop the program that has the port, or choose another with `swarm update --api-port`";

    loop {
        match bind(port) {
            Ok(listener) => {
                fault_tx.send_replace(None);
                status_tx.send_replace(PortStatus::Open(port));
                tracing::info!(port, "the API port is open");
                return listener;
            }
            Err(error) => {
                let finding = Finding::error(
                    "api",
                    format!("the manager cannot open the API port {port}: {error}"),
                    ADVICE,
                );
                status_tx.send_replace(PortStatus::Failed(port, finding.message.clone()));
                if fault_tx.send_replace(Some(finding)).is_none() {
                    tracing::error!(port, %error, "could not open the API port; retrying");
                }
            }
        }

        sleep(BIND_RETRY_DELAY).await;
    }
}

fn bind(port: u16) -> io::Result<TcpListener> {
    let (socket, address) = match TcpSocket::new_v6() {
        Ok(socket) => {
            SockRef::from(&socket).set_only_v6(false)?;
            (socket, IpAddr::from(Ipv6Addr::UNSPECIFIED))
        }
        Err(error) if error.raw_os_error() == Some(nix::libc::EAFNOSUPPORT) => {
            (TcpSocket::new_v4()?, Ipv4Addr::UNSPECIFIED.into())
        }
        Err(error) => return Err(error),
    };

    socket.set_reuseaddr(true)?;
    socket.bind((address, port).into())?;
    socket.listen(BACKLOG)
}

/// Each stage before the authentication has its own pool, so that silent connections evict no
/// handshake.
struct TlsServer {
    port: Port,
    addresses_rx: watch::Receiver<ManagerAddresses>,
    certificate: Mutex<Option<ServedCertificate>>,
    handshakes: HostPool,
    strangers: HostPool,
    stop: CancellationToken,
}

struct ServedCertificate {
    names: Vec<String>,
    /// That of the stored certificate. `None` for one that this manager has issued.
    fingerprint: Option<String>,
    issued_at: SystemTime,
    config: Arc<ServerConfig>,
}

impl TlsServer {
    async fn serve(&self, tcp: TcpStream, from: IpAddr, mut silent: Lease) -> anyhow::Result<()> {
        const EVICTED: &str = "the address has too many connections without a credential";

        tcp.set_nodelay(true)?;
        SockRef::from(&tcp).set_tcp_keepalive(&KEEPALIVE)?;
        let local = tcp.local_addr()?.ip().to_canonical();
        let source = source_of(from);

        let accept = Box::pin(async move {
            let hello = silent
                .run(LazyConfigAcceptor::new(Acceptor::default(), tcp))
                .await
                .context(EVICTED)??;
            let mut handshake = silent.run(self.handshakes.lease(source)).await.context(EVICTED)?;
            drop(silent);

            let config = self.tls_config(local).inspect_err(|error| {
                tracing::error!("the API port has no certificate: {error:#}")
            })?;
            let stream =
                Box::new(handshake.run(hello.into_stream(config)).await.context(EVICTED)??);
            let lease = handshake.run(self.strangers.lease(source)).await.context(EVICTED)?;
            anyhow::Ok((stream, lease))
        });
        let (stream, lease) = timeout(HANDSHAKE_TIMEOUT, accept).await??;

        let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let peer = Peer::Tls {
            source,
            has_certificate: leaf.is_some(),
            certificate: leaf.and_then(|der| Proof::of_certificate(der)),
        };
        Connection::new(self.port.clone(), peer, Caller::new(from.to_string()), self.stop.clone())
            .serve(stream, Some(lease))
            .await;
        Ok(())
    }

    /// The certificate also names the address that the client has reached, so it fits every
    /// interface of the host.
    fn tls_config(&self, local: IpAddr) -> anyhow::Result<Arc<ServerConfig>> {
        let state = self.port.context.store.state();
        let addresses = self.addresses_rx.borrow().clone();

        let mut names = BTreeSet::from(LOOPBACK_NAMES.map(str::to_owned));
        names.insert(host_of(&addresses.advertise).to_owned());
        names.extend(addresses.ip.into_iter().chain([local]).map(|ip| ip.to_string()));
        names.extend(
            state.node(self.port.context.node_id).map(|node| node.api.description.hostname.clone()),
        );
        names.extend(state.api_port().into_iter().flat_map(|api| api.hosts.clone()));
        let names: Vec<_> = names.into_iter().filter(|name| is_api_host(name)).collect();

        let stored = state.cluster().and_then(|cluster| cluster.api_certificate.as_ref());
        let stored = stored.filter(|stored| {
            stored.keyed.expires_at.since(crate::now()) > CERTIFICATE_AGE_MAX
                && names.iter().all(|name| stored.names.contains(name))
        });
        let fingerprint = stored.map(|stored| stored.fingerprint.clone());

        let mut served = self.certificate.lock().expect("the lock is not poisoned");
        if let Some(served) = &*served
            && served.names == names
            && served.fingerprint == fingerprint
            && served.issued_at.elapsed().is_ok_and(|age| age < CERTIFICATE_AGE_MAX)
        {
            return Ok(Arc::clone(&served.config));
        }

        let root = state
            .cluster()
            .and_then(|cluster| cluster.user_ca.as_ref())
            .context("the cluster has no CA for users")?;
        let issued_at = SystemTime::now();
        let config = Arc::new(match stored {
            Some(stored) => UserCa::server_config_with(&stored.keyed.chain, &stored.keyed.key.0)?,
            None => user_ca(root).server_config(&names, issued_at)?,
        });

        *served =
            Some(ServedCertificate { names, fingerprint, issued_at, config: Arc::clone(&config) });
        Ok(config)
    }
}
