//! Implements cluster networks on this host.
//!
//! The worker publishes a [`NetworkConfig`], first from its records on disk and then from the
//! managers. These loops act on it:
//! - `dataplane_loop` applies it to the kernel through `swarm_dataplane`, without the backends on
//!   unreachable nodes (`avoidance`). It also resets the connections of lost tasks (`resets`).
//! - `dns` builds the DNS tables, and redirects the queries of containers that were connected
//!   later.
//! - `isolation` filters the packets of the tasks of restricted stacks.
//! - `proxy` runs the reverse proxy.
//! - `driver` is dockerd's network driver and connects containers. `driver_state` stores its
//!   networks and endpoints.
//! - `attachments` reports standalone containers to the managers.
//! - `container_recovery` restarts the standalone containers that dockerd gave up on.
//! - `engine_network_gc` removes unused networks from dockerd.
//!
//! Invariants:
//! - Nothing changes before the first config arrives, so starting the agent does not disturb
//!   traffic.
//! - The agent's kernel objects carry a prefix derived from its state directory, so several agents
//!   can share a host.
//! - The kernel state and the userspace tunnel outlive the agent, so traffic continues while the
//!   agent is down.
//! - A replaced task on a dead host holds no overlay connection, and no address that others need,
//!   so that host blocks neither a lock nor a failover (`resets.rs`).
//! - The network driver never calls dockerd, because dockerd waits for the driver and the two would
//!   deadlock.
//! - Beside Docker's swarm that copy has a longer name, because Docker's workers create their own
//!   overlays on demand.
//! - The agent restarts a container that is no task only if that has a restart policy and the
//!   absence of the agent broke it (`standalone/container_recovery.rs`).
//!
//! While the agent is stopped, `driver/standby.rs` answers dockerd, and `dns/standby.rs` the
//! containers.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests work in their own directories")
)]

mod avoidance;
mod config;
mod dataplane_loop;
mod diagnosis;
mod dns;
mod driver;
mod driver_state;
mod engine_network_gc;
pub mod host_network;
mod host_ports;
mod isolation;
mod link_repair;
mod options;
mod peer_presence;
mod plan;
mod port_connections;
mod proxy;
mod resets;
mod resolver;
mod routes;
mod settings;
mod standalone;
mod tunnel_key;
mod tunnel_process;

pub use avoidance::AvoidedPeers;
pub use config::{MemberConfig, NetworkConfig};
pub use dataplane_loop::NetworkStatus;
pub use dns::standby::DNS_STANDBY;
pub use driver::standby::DRIVER_STANDBY;
pub use engine_network_gc::{EngineNetworks, ObservedNetwork, ObservedNetworks};
pub use host_ports::assign_host_ports;
pub use isolation::TaskNamespaces;
pub use isolation::{StartPermit, TaskIsolation};
pub use options::AttachRequest;
pub use options::{
    LABEL_NODE_LOCAL, LABEL_RESOLVER, OPTION_ADDRESS, OPTION_ADDRESS_IPV6, OPTION_CONTAINER,
    OPTION_NETWORK, OPTION_TASK,
};
pub use plan::{transit_peers, vxlan_port};
pub use proxy::process::PROXY;
pub use resolver::RESOLV_CONF;
pub use resolver::{Resolver, resolver};
pub use standalone::attachments::{AttachmentApi, ManagersUnavailable};
pub use standalone::container_recovery::StandaloneContainers;
pub use standalone::container_setup::{
    ContainerDns, EngineNetwork, NetworkKinds, NetworkSetupError,
};
pub use swarm_dataplane::observe_taken_ports;
pub use tunnel_key::FILE as TUNNEL_KEY;
pub use tunnel_process::TUNNEL;

use dataplane_loop::{DataplaneLoop, Request, TunnelSettings};
use dns::{DnsService, redirects::DnsRedirects, standby::DnsStandby};
use driver::Driver;
use driver_state::DriverState;
use engine_network_gc::{CleanupState, EngineNetworkGc};
use isolation::IsolationLoop;
use proxy::{ProxyHandle, ProxyLoop};
use standalone::attachments::{Attachments, ManagerLink, NameServers};
use standalone::reservations::Reservations;
use std::{
    collections::BTreeMap,
    os::unix::net::UnixListener,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};
use swarm_dataplane::{
    Dataplane, HostForwarding, Netns, PeerStatus, Prefix, TaskFilter, UserspaceTunnel,
};
use swarm_protocol::Generation;
use swarm_types::TunnelEndpoint;
use tokio::sync::{Notify, mpsc, watch};
use tunnel_key::KeyFile;
use tunnel_process::userspace_tunnel;

/// Capacity of the dataplane loop's queue. Senders wait when it is full.
const REQUESTS_WAITING_MAX: usize = 64;
/// How long leaving the cluster waits for the removal of the networks.
const CLEAR_TIMEOUT: Duration = Duration::from_secs(10);
/// The file in the state directory that lists the published ports of this node.
const PORT_RECORD: &str = "published-ports.json";

#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    #[error("could not open this host's network namespace")]
    Namespace(#[from] swarm_dataplane::Error),
    #[error("could not read whether this host forwards packets")]
    Forwarding(#[source] swarm_dataplane::Error),
}

/// A handle to this host's network loops. Cheap to clone.
#[derive(Clone)]
pub struct Networks {
    pub prefix: Prefix,
    config: Arc<watch::Sender<NetworkConfig>>,
    status: watch::Receiver<NetworkStatus>,
    pub peers_rx: watch::Receiver<PeerStatus>,
    /// See [`host_network::observe_underlay`].
    pub once_local_tx: watch::Sender<std::collections::BTreeSet<std::net::IpAddr>>,
    /// The addresses that this host had lost when the agent started. Empty after the first session.
    pub replaced_addresses_tx: watch::Sender<std::collections::BTreeSet<std::net::IpAddr>>,
    pub path_mtu_tx: watch::Sender<Option<u16>>,
    session_opened: Arc<Notify>,
    pub forwarding: HostForwarding,
    pub egress: host_network::Ipv6Egress,
    pub proxy: ProxyHandle,
    pub isolation: TaskIsolation,
    cleanup: watch::Receiver<CleanupState>,
    tunnel: TunnelSettings,
    userspace_tunnel: Arc<UserspaceTunnel>,
    link: Arc<watch::Sender<ManagerLink>>,
    reservations: Reservations,
    engine: Arc<dyn EngineNetworks>,
    driver: Driver,
    requests: mpsc::Sender<Request>,
    dns: Arc<DnsService>,
    dns_standby: Arc<DnsStandby>,
}

impl std::fmt::Debug for Networks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Networks").field("applied", &*self.status.borrow()).finish_non_exhaustive()
    }
}

/// The loops behind [`Networks`].
pub struct NetworkLoops {
    dataplane_loop: DataplaneLoop,
    proxy_loop: ProxyLoop,
    isolation_loop: IsolationLoop,
    driver: Driver,
    attachments: Arc<Attachments>,
    redirects: Arc<DnsRedirects>,
    socket: PathBuf,
    dns: Arc<DnsService>,
    config: watch::Receiver<NetworkConfig>,
    gc: EngineNetworkGc,
    dns_standby: Arc<DnsStandby>,
}

impl NetworkLoops {
    #[must_use]
    pub fn driver_socket(&self) -> &Path {
        &self.socket
    }

    /// Runs until dropped and leaves the kernel state in place. `socket` is an inherited driver
    /// socket; its file is never removed.
    pub async fn run(
        self,
        socket: Option<UnixListener>,
        containers: Arc<impl StandaloneContainers + TaskNamespaces>,
    ) {
        let recovery = standalone::container_recovery::recover_containers(
            &*containers,
            self.attachments.released_endpoints(),
        );
        let peers_rx = self.dataplane_loop.peers_rx.clone();
        let avoidance = proxy::avoidance::send_avoided_tasks(
            self.proxy_loop.handle().socket,
            self.config.clone(),
            peers_rx,
        );

        // The previous agent's standby serves DNS until the first pass with a config.
        let mut reconciled_rx = self.dataplane_loop.reconciled_tx.subscribe();
        let takeover = async {
            let first_pass =
                reconciled_rx.wait_for(|config| !matches!(config, NetworkConfig::Unknown));
            if first_pass.await.is_ok() {
                self.dns_standby.dismiss();
            }
        };
        let dataplane_loop = async { tokio::join!(biased; self.dataplane_loop.run(), takeover) };

        let driver = self.driver.serve(self.socket, socket);
        let gc = self.gc.run();
        let names = dns::publish_changes(self.dns, self.config);
        let redirects = self.redirects.run();
        let isolation = self.isolation_loop.run(&*containers);
        let attachments = self.attachments.run(&*containers);

        tokio::join!(
            dataplane_loop,
            self.proxy_loop.run(),
            avoidance,
            driver,
            gc,
            names,
            redirects,
            isolation,
            attachments,
            recovery
        );
    }
}

/// Returns the driver name under which dockerd knows this agent. It is unique per state directory.
#[must_use]
pub fn driver_name(state_dir: &Path) -> String {
    kernel_prefix(state_dir).to_string()
}

/// Returns the prefix of this agent's namespaces, devices and tables.
pub fn kernel_prefix(state_dir: &Path) -> Prefix {
    Prefix::of(&state_dir.to_string_lossy())
}

/// Whether `name` has the form of any agent's [`driver_name`].
pub fn is_driver_name(name: &str) -> bool {
    name.strip_prefix("sw").is_some_and(|digits| {
        digits.len() == 6 && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
    })
}

impl Networks {
    /// Creates the handle and its loops without changing any network. `plugin_dir` is dockerd's
    /// plugin directory, and `tunnel_port` is the UDP port for WireGuard.
    pub fn new(
        state_dir: &Path,
        plugin_dir: &Path,
        proxy_bin: &Path,
        tunnel_port: u16,
        engine: Arc<dyn EngineNetworks>,
    ) -> Result<(Self, NetworkLoops), NetworkError> {
        let prefix = kernel_prefix(state_dir);
        let (config, config_rx) = watch::channel(NetworkConfig::Unknown);
        let (status, status_rx) = watch::channel(NetworkStatus::default());
        let (applied_generation, applied_generation_rx) = watch::channel(Generation::default());
        let (requests, requests_rx) = mpsc::channel(REQUESTS_WAITING_MAX);

        let dns_standby = Arc::new(DnsStandby::adopt(state_dir));
        let servers = NameServers::default();
        let dns = DnsService::new(prefix, PathBuf::from(RESOLV_CONF), Arc::clone(&servers));
        let dns_engine = Arc::clone(&engine);
        let engine_servers = Box::new(move || dns_engine.dns_defaults().servers);
        let dns = Arc::new(dns.with_engine_servers(engine_servers));

        let tunnel = TunnelSettings { key: KeyFile::new(state_dir), port: tunnel_port };
        if let Err(error) = tunnel.key.remove_temp_file() {
            tracing::warn!(%error, "could not remove the temporary WireGuard key file");
        }

        // The data plane, the bridges with IPv6 and the doctor share one record of who has turned
        // forwarding on.
        let forwarding =
            HostForwarding::open(prefix, Path::new("/")).map_err(NetworkError::Forwarding)?;
        let dataplane = Dataplane::new(prefix, Netns::current()?, userspace_tunnel(state_dir))
            .with_port_record(state_dir.join(PORT_RECORD))
            .with_forwarding(forwarding.clone());
        let state = DriverState::open(&state_dir.join(driver_state::STATE_FILE));
        let dataplane_loop = DataplaneLoop::new(
            dataplane,
            config_rx.clone(),
            requests_rx,
            status,
            applied_generation,
            Arc::clone(&dns),
            tunnel.clone(),
        )
        .with_links(state.links());
        let proxy_loop = ProxyLoop::new(
            proxy_bin,
            state_dir,
            prefix,
            dataplane_loop.reconciled_tx.subscribe(),
            applied_generation_rx,
        );

        let state = Arc::new(Mutex::new(state));
        let (link, link_rx) = watch::channel(ManagerLink::default());
        let attachments = Attachments::new(Arc::clone(&state), link_rx, config_rx.clone(), servers);
        let redirects = DnsRedirects::new(Arc::clone(&dns), Arc::clone(&state), config_rx.clone());
        let driver =
            Driver::new(state, requests.clone(), Arc::clone(&attachments), Arc::clone(&redirects))
                .with_engine_root(engine.watch_root_dir());
        let socket = plugin_dir.join(format!("{}.sock", driver_name(state_dir)));

        let (cleanup, cleanup_rx) = watch::channel(CleanupState::default());
        let reservations = Reservations::default();
        let gc = EngineNetworkGc {
            engine: Arc::clone(&engine),
            driver: driver.clone(),
            config: config_rx.clone(),
            reservations: reservations.clone(),
            missing: BTreeMap::new(),
            cleanup,
        };

        let filter = TaskFilter::new(prefix, Netns::current()?);
        let (isolation_loop, isolation) =
            IsolationLoop::new(filter, state_dir, config_rx.clone(), driver.starts.clone());

        let loops = NetworkLoops {
            isolation_loop,
            dataplane_loop,
            proxy_loop,
            driver,
            attachments,
            redirects,
            socket,
            gc,
            dns,
            config: config_rx,
            dns_standby,
        };

        let networks = Self {
            prefix,
            config: Arc::new(config),
            status: status_rx,
            peers_rx: loops.dataplane_loop.peers_rx.clone(),
            once_local_tx: loops.dataplane_loop.once_local_tx.clone(),
            replaced_addresses_tx: loops.dataplane_loop.replaced_addresses_tx.clone(),
            path_mtu_tx: loops.dataplane_loop.path_mtu_tx.clone(),
            session_opened: Arc::clone(&loops.dataplane_loop.session_opened),
            egress: host_network::Ipv6Egress::restore(state_dir, forwarding.clone()),
            forwarding,
            proxy: loops.proxy_loop.handle(),
            isolation,
            cleanup: cleanup_rx,
            tunnel,
            userspace_tunnel: Arc::new(userspace_tunnel(state_dir)),
            link: Arc::new(link),
            reservations,
            engine,
            requests,
            driver: loops.driver.clone(),
            dns: Arc::clone(&loops.dns),
            dns_standby: Arc::clone(&loops.dns_standby),
        };
        Ok((networks, loops))
    }

    /// The channel on which the worker publishes the config.
    #[must_use]
    pub fn config_tx(&self) -> Arc<watch::Sender<NetworkConfig>> {
        Arc::clone(&self.config)
    }

    /// Returns this node's WireGuard public key and port, and generates the key if necessary.
    /// Blocks on disk I/O.
    ///
    /// On failure it logs the error and returns `None`; the node then cannot use encrypted
    /// networks.
    #[must_use]
    pub fn tunnel_end(&self) -> Option<TunnelEndpoint> {
        match self.tunnel.key.ensure() {
            Ok(key) => Some(TunnelEndpoint { public_key: key.public(), port: self.tunnel.port }),
            Err(error) => {
                tracing::error!(%error, "this host has no key for encrypted networks");
                None
            }
        }
    }

    /// Returns the UDP port of the tunnel if that runs or could start, and otherwise the reason.
    pub async fn check_tunnel(&self) -> Result<u16, String> {
        let prefix = self.prefix;
        let port = self.tunnel.port;
        swarm_host::blocking::run_blocking(move || {
            swarm_dataplane::check_tunnel_support(prefix, port)
        })
        .await
        .map_err(|error| swarm_types::error_chain::chain(&error))?;

        match &self.status.borrow().tunnel_error {
            Some(error) => Err(error.clone()),
            None => Ok(port),
        }
    }

    /// The newest generation that DNS, the load balancers and the proxy reflect. Errors keep it
    /// from advancing; warnings do not.
    #[must_use]
    pub fn applied_generation(&self) -> watch::Receiver<Generation> {
        self.proxy.applied_rx.clone()
    }

    #[must_use]
    pub fn status(&self) -> watch::Receiver<NetworkStatus> {
        self.status.clone()
    }

    pub fn avoided_peers(&self) -> AvoidedPeers {
        AvoidedPeers::new(&self.view(), &self.peers_rx.borrow().avoided)
    }

    /// Starts a process that resolves names until the next agent does. The loops must still run.
    pub async fn hand_over_dns(&self) {
        let networks = self.clone();
        let spawn = move || networks.dns_standby.spawn(&networks.dns.server);
        if let Err(error) = swarm_host::blocking::run_blocking(spawn).await {
            tracing::warn!(%error, "containers resolve no names until the agent returns");
        }
    }

    /// Declares that the host is in no cluster, which starts the removal of all its networks.
    pub fn leave_cluster(&self) {
        self.link.send_modify(|link| link.managers = None);
        self.config.send_replace(NetworkConfig::NoCluster);
    }

    /// Waits until the networks are removed from the kernel and, if it is reachable, from dockerd.
    /// After a timeout the loops keep retrying, and so does the next agent with this state
    /// directory. Returns whether all are removed.
    pub async fn wait_until_cleared(&self) -> bool {
        let mut status = self.status.clone();
        let mut cleanup = self.cleanup.clone();
        let mut proxy = self.proxy.status_rx.clone();
        let mut isolation = self.isolation.status_rx.clone();

        let cleared = async {
            if status.wait_for(|status| status.is_clear).await.is_err() {
                return false;
            }
            if proxy.wait_for(|status| status.is_desired == Some(false)).await.is_err() {
                return false;
            }

            let is_engine_clear = cleanup
                .wait_for(|cleanup| *cleanup != CleanupState::Pending)
                .await
                .is_ok_and(|cleanup| *cleanup == CleanupState::Complete);
            is_engine_clear && isolation.wait_for(|status| status.is_clear).await.is_ok()
        };

        tokio::time::timeout(CLEAR_TIMEOUT, cleared).await.unwrap_or_default()
    }
}
