//! This host's part in cluster networks.
//!
//! The worker publishes what the managers said of networks ([`Told`]), from its records before any manager answers. Of five
//! loops one ([`plane`]) makes the kernel that, by the crate `swarm_dataplane`, another ([`names`]) the answers about names; the
//! third ([`driver`]) links the engine's containers, the fourth ([`attachments`]) tells the managers which containers that are no
//! tasks there are, and the last ([`shadows`]) takes what the engine no longer needs away. What always holds:
//! - Nothing changes before something is told: an agent that has just begun leaves traffic alone.
//! - Everything of this agent in the kernel carries its own prefix, made from its state folder, so that several agents share
//!   a host.
//! - An agent that stops or dies leaves the kernel as it is, and the process that seals for encrypted networks where the kernel
//!   cannot: traffic goes on.

mod attachments;
mod config;
mod container_setup;
mod dataplane_loop;
mod diagnosis;
mod dns;
mod driver;
mod engine_network_gc;
mod host_ports;
mod options;
mod plan;
mod reservations;
mod resolver;
mod routes;
mod tunnel_key;

pub use attachments::{AttachmentApi, ManagersUnavailable};
pub use config::{MemberConfig, NetworkConfig};
pub use container_setup::{ContainerDns, EngineNetwork, NetworkSetupError};
pub use dataplane_loop::NetworkStatus;
pub use engine_network_gc::{EngineNetworks, ObservedNetwork, ObservedNetworks};
pub(crate) use host_ports::assign_host_ports;
pub use options::AttachRequest;
pub(crate) use options::{OPTION_ADDRESS, OPTION_ADDRESS_IPV6, OPTION_CONTAINER, OPTION_NETWORK};
pub(crate) use resolver::RESOLV_CONF;
pub use resolver::{Resolver, resolver};
pub(crate) use tunnel_key::FILE as TUNNEL_KEY;

use attachments::{Attachments, ManagerLink, NameServers};
use dataplane_loop::{DataplaneLoop, Request, TunnelSettings};
use dns::DnsService;
use driver::{Driver, state::DriverState};
use engine_network_gc::{CleanupState, EngineNetworkGc};
use reservations::Reservations;
use std::{
    collections::BTreeMap,
    os::unix::net::UnixListener,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};
use swarm_dataplane::{Dataplane, Netns, Prefix, UserspaceTunnel};
use swarm_protocol::Generation;
use swarm_types::TunnelEnd;
use tokio::sync::{mpsc, watch};
use tunnel_key::KeyFile;

/// Requests that may wait for the loop. Reached: the caller waits.
const REQUESTS_WAITING_MAX: usize = 64;
/// A host that leaves does not wait longer for its networks to be cleared away.
const CLEAR_TIMEOUT: Duration = Duration::from_secs(10);
/// The only word on the command line of the process that seals.
pub const TUNNEL_SUBCOMMAND: &str = "tunnel";
/// This host's networks cannot be kept.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// The agent cannot tell which namespace it is in.
    #[error("could not tell this host's network namespace")]
    Namespace(#[from] swarm_dataplane::Error),
}

/// This host's networks. Cloning is cheap.
#[derive(Clone)]
pub struct Networks {
    config: Arc<watch::Sender<NetworkConfig>>,
    status: watch::Receiver<NetworkStatus>,
    applied_generation: watch::Receiver<Generation>,
    /// What the engine has while the host is in no cluster.
    cleanup: watch::Receiver<CleanupState>,
    tunnel: TunnelSettings,
    link: Arc<watch::Sender<ManagerLink>>,
    reservations: Reservations,
    engine: Arc<dyn EngineNetworks>,
    requests: mpsc::Sender<Request>,
    dns: Arc<DnsService>,
}

impl std::fmt::Debug for Networks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Networks").field("applied", &*self.status.borrow()).finish_non_exhaustive()
    }
}

/// What runs for them.
pub struct NetworkLoops {
    dataplane_loop: DataplaneLoop,
    driver: Driver,
    attachments: Arc<Attachments>,
    socket: PathBuf,
    dns: Arc<DnsService>,
    config: watch::Receiver<NetworkConfig>,
    gc: EngineNetworkGc,
}

impl NetworkLoops {
    /// Where the engine finds the network driver.
    #[must_use]
    pub fn driver_socket(&self) -> &Path {
        &self.socket
    }

    /// Runs until dropped. Everything in the kernel stays: containers go on. `socket` is the driver's, if it is there already, and
    /// stays then.
    pub async fn run(self, socket: Option<UnixListener>) {
        let _socket = socket.is_none().then(|| SocketGuard { path: self.socket.clone(), config: self.config.clone() });
        let (dataplane_loop, driver, gc) = (self.dataplane_loop.run(), self.driver.serve(self.socket, socket), self.gc.run());
        tokio::join!(dataplane_loop, driver, gc, dns::publish_changes(self.dns, self.config), self.attachments.run());
    }
}

/// Takes the driver's socket away when the loops end on a host that is in no cluster. Elsewhere it stays: the engine's networks
/// go on, and the next agent makes it anew.
struct SocketGuard {
    path: PathBuf,
    config: watch::Receiver<NetworkConfig>,
}

impl Drop for SocketGuard {
    fn drop(&mut self) {
        if !matches!(*self.config.borrow(), NetworkConfig::NoCluster) {
            return;
        }
        match std::fs::remove_file(&self.path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                tracing::warn!(%error, socket = %self.path.display(), "the network driver's socket stays behind");
            }
            _ => {}
        }
    }
}

/// The name under which the engine knows the agent with this state folder as a network driver. No two agents have the same.
#[must_use]
pub fn driver_name(state_dir: &Path) -> String {
    Prefix::of(&state_dir.to_string_lossy()).to_string()
}

/// How the process is started that seals where the kernel cannot: it is this program with another task.
fn userspace_tunnel(state_dir: &Path) -> UserspaceTunnel {
    // The file is another one after an upgrade, or gone; what runs is there under this name.
    let own = std::env::current_exe().ok().filter(|path| path.exists());
    UserspaceTunnel {
        program: own.unwrap_or_else(|| "/proc/self/exe".into()),
        args: vec![TUNNEL_SUBCOMMAND.into()],
        socket: state_dir.join("tunnel.sock"),
        log: state_dir.join("tunnel.log"),
    }
}

impl Networks {
    /// The networks of the agent with this state folder, and what has to run for them. `engine` looks for drivers in
    /// `plugin_dir`, packets of encrypted networks come to the UDP port `tunnel_port`. No network is touched yet.
    ///
    /// # Errors
    /// [`NetworkError`].
    pub fn new(
        state_dir: &Path,
        plugin_dir: &Path,
        tunnel_port: u16,
        engine: Arc<dyn EngineNetworks>,
    ) -> Result<(Self, NetworkLoops), NetworkError> {
        let prefix = Prefix::of(&state_dir.to_string_lossy());
        let (config, config_rx) = watch::channel(NetworkConfig::Unknown);
        let (status, status_rx) = watch::channel(NetworkStatus::default());
        let (applied_generation, applied_generation_rx) = watch::channel(Generation::default());
        let (requests, requests_rx) = mpsc::channel(REQUESTS_WAITING_MAX);
        let servers = NameServers::default();
        let dns = Arc::new(DnsService::new(prefix, PathBuf::from(RESOLV_CONF), Arc::clone(&servers)));
        let tunnel = TunnelSettings { key: KeyFile::new(state_dir), port: tunnel_port };
        if let Err(error) = tunnel.key.remove_temp_file() {
            tracing::warn!(%error, "half a key for encrypted networks stays behind");
        }
        let dataplane = Dataplane::new(prefix, Netns::current()?, userspace_tunnel(state_dir));
        let dataplane_loop =
            DataplaneLoop::new(dataplane, config_rx.clone(), requests_rx, status, applied_generation, Arc::clone(&dns), tunnel.clone());
        let state = Arc::new(Mutex::new(DriverState::open(&state_dir.join("network-driver.json"))));
        let (link, link_rx) = watch::channel(ManagerLink::default());
        let attachments = Attachments::new(Arc::clone(&state), link_rx, config_rx.clone(), servers);
        let driver = Driver::new(state, requests.clone(), Arc::clone(&attachments));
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
        let loops = NetworkLoops { dataplane_loop, driver, attachments, socket, gc, dns, config: config_rx };
        let networks = Self {
            config: Arc::new(config),
            status: status_rx,
            applied_generation: applied_generation_rx,
            cleanup: cleanup_rx,
            tunnel,
            link: Arc::new(link),
            reservations,
            engine,
            requests,
            dns: Arc::clone(&loops.dns),
        };
        Ok((networks, loops))
    }

    /// Where the worker says what it was told.
    #[must_use]
    pub fn config_tx(&self) -> Arc<watch::Sender<NetworkConfig>> {
        Arc::clone(&self.config)
    }

    /// This node's end of the sealed way, for the managers to hand out; its key is made now if there is none. `None` if that
    /// fails, which the log tells: no encrypted network is carried then. Waits for the disk.
    #[must_use]
    pub fn tunnel_end(&self) -> Option<TunnelEnd> {
        match self.tunnel.key.ensure() {
            Ok(key) => Some(TunnelEnd { public_key: key.public(), port: self.tunnel.port }),
            Err(error) => {
                tracing::error!(%error, "this host has no key for encrypted networks");
                None
            }
        }
    }

    /// Up to which generation names and load balancing are as they were told; rises only while there are no faults, of which what
    /// somebody else of this host has is none.
    #[must_use]
    pub fn applied_generation(&self) -> watch::Receiver<Generation> {
        self.applied_generation.clone()
    }

    /// What was done last.
    #[must_use]
    pub fn status(&self) -> watch::Receiver<NetworkStatus> {
        self.status.clone()
    }

    /// The host is in no cluster.
    pub fn leave_cluster(&self) {
        self.link.send_modify(|link| link.managers = None);
        self.config.send_replace(NetworkConfig::NoCluster);
    }

    /// Waits until nothing of a host that is in no cluster is left in the kernel, nor in the engine if that answers. What takes
    /// too long is tried again, and once more when an agent with this state folder starts.
    pub async fn wait_until_cleared(&self) {
        let (mut status, mut cleanup) = (self.status.clone(), self.cleanup.clone());
        let cleared = async {
            let kernel = status.wait_for(|status| status.is_clear).await.is_ok();
            kernel
                && cleanup
                    .wait_for(|cleanup| *cleanup != CleanupState::Pending)
                    .await
                    .is_ok_and(|cleanup| *cleanup == CleanupState::Complete)
        };
        if !tokio::time::timeout(CLEAR_TIMEOUT, cleared).await.unwrap_or_default() {
            tracing::warn!("networks of the cluster are not cleared away yet");
        }
    }
}
