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
mod plan;
mod resolver;
mod routes;
mod tunnel_key;

pub use attachments::{Managers, Unheard, Wish};
pub use config::{Member, Told};
pub use container_setup::{Ground, PlaceError, Resolving, option_of};
pub use dataplane_loop::Applied;
pub use engine_network_gc::{EngineNetworks, Observed, ShadowNetwork};
pub(crate) use host_ports::numbered;
pub use resolver::{Resolver, resolver};
pub(crate) use tunnel_key::FILE as TUNNEL_KEY;

use attachments::{Attachments, ManagerLink, NameServers};
use container_setup::Reserved;
use dataplane_loop::{PlaneLoop, Request, TunnelEnds};
use dns::Names;
use driver::{Driver, state::Book};
use engine_network_gc::{Left, ShadowLoop};
use std::{
    collections::BTreeMap,
    os::unix::net::UnixListener,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};
use swarm_dataplane::{Dataplane, Netns, Prefix, Sealer};
use swarm_protocol::Generation;
use swarm_types::TunnelEnd;
use tokio::sync::{mpsc, watch};
use tunnel_key::KeyFile;

/// Requests that may wait for the loop. Reached: the caller waits.
const REQUESTS_WAITING_MAX: usize = 64;
/// A host that leaves does not wait longer for its networks to be cleared away.
const CLEAR_TIMEOUT: Duration = Duration::from_secs(10);
/// Where the host says which servers of names it uses.
pub(crate) const RESOLV_CONF: &str = "/etc/resolv.conf";
/// The only word on the command line of the process that seals.
pub const SEALER: &str = "tunnel";
/// Option of the engine's networks: the id of the cluster network behind one.
pub(crate) const OPTION_NETWORK: &str = "swarm.network";
/// Option of a container's attachment: its IPv4 address with the length of the prefix.
pub(crate) const OPTION_ADDRESS: &str = "swarm.address";
/// The same for its IPv6 address, on networks that have such.
pub(crate) const OPTION_ADDRESS_IPV6: &str = "swarm.address.ipv6";

/// The same of a container that is no task: what it asks for, as JSON.
pub(crate) const OPTION_CONTAINER: &str = "swarm.container";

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
    told: Arc<watch::Sender<Told>>,
    applied: watch::Receiver<Applied>,
    in_place: watch::Receiver<Generation>,
    /// What the engine has while the host is in no cluster.
    left: watch::Receiver<Left>,
    tunnel: TunnelEnds,
    link: Arc<watch::Sender<ManagerLink>>,
    reserved: Reserved,
    engine: Arc<dyn EngineNetworks>,
    requests: mpsc::Sender<Request>,
    names: Arc<Names>,
}

impl std::fmt::Debug for Networks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Networks").field("applied", &*self.applied.borrow()).finish_non_exhaustive()
    }
}

/// What runs for them.
pub struct NetworkLoops {
    plane: PlaneLoop,
    driver: Driver,
    attachments: Arc<Attachments>,
    socket: PathBuf,
    names: Arc<Names>,
    told: watch::Receiver<Told>,
    shadows: ShadowLoop,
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
        let _socket = socket.is_none().then(|| SocketGuard { path: self.socket.clone(), told: self.told.clone() });
        let (plane, driver, shadows) = (self.plane.run(), self.driver.serve(self.socket, socket), self.shadows.run());
        tokio::join!(plane, driver, shadows, dns::follow(self.names, self.told), self.attachments.run());
    }
}

/// Takes the driver's socket away when the loops end on a host that is in no cluster. Elsewhere it stays: the engine's networks
/// go on, and the next agent makes it anew.
struct SocketGuard {
    path: PathBuf,
    told: watch::Receiver<Told>,
}

impl Drop for SocketGuard {
    fn drop(&mut self) {
        if !matches!(*self.told.borrow(), Told::Outside) {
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
fn sealer(state_dir: &Path) -> Sealer {
    // The file is another one after an upgrade, or gone; what runs is there under this name.
    let own = std::env::current_exe().ok().filter(|path| path.exists());
    Sealer {
        program: own.unwrap_or_else(|| "/proc/self/exe".into()),
        args: vec![SEALER.into()],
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
        let (told, told_seen) = watch::channel(Told::Unknown);
        let (applied, applied_seen) = watch::channel(Applied::default());
        let (in_place, in_place_seen) = watch::channel(Generation::default());
        let (requests, received) = mpsc::channel(REQUESTS_WAITING_MAX);
        let servers = NameServers::default();
        let names = Arc::new(Names::new(prefix, PathBuf::from(RESOLV_CONF), Arc::clone(&servers)));
        let tunnel = TunnelEnds { key: KeyFile::new(state_dir), port: tunnel_port };
        if let Err(error) = tunnel.key.remove_half_written() {
            tracing::warn!(%error, "half a key for encrypted networks stays behind");
        }
        let dataplane = Dataplane::new(prefix, Netns::current()?, sealer(state_dir));
        let plane = PlaneLoop::new(dataplane, told_seen.clone(), received, applied, in_place, Arc::clone(&names), tunnel.clone());
        let book = Arc::new(Mutex::new(Book::open(&state_dir.join("network-driver.json"))));
        let (link, linked) = watch::channel(ManagerLink::default());
        let attachments = Attachments::new(Arc::clone(&book), linked, told_seen.clone(), servers);
        let driver = Driver::new(book, requests.clone(), Arc::clone(&attachments));
        let socket = plugin_dir.join(format!("{}.sock", driver_name(state_dir)));
        let (left, left_seen) = watch::channel(Left::default());
        let reserved = Reserved::default();
        let shadows = ShadowLoop {
            engine: Arc::clone(&engine),
            driver: driver.clone(),
            told: told_seen.clone(),
            reserved: reserved.clone(),
            missing: BTreeMap::new(),
            left,
        };
        let loops = NetworkLoops { plane, driver, attachments, socket, shadows, names, told: told_seen };
        let networks = Self {
            told: Arc::new(told),
            applied: applied_seen,
            in_place: in_place_seen,
            left: left_seen,
            tunnel,
            link: Arc::new(link),
            reserved,
            engine,
            requests,
            names: Arc::clone(&loops.names),
        };
        Ok((networks, loops))
    }

    /// Where the worker says what it was told.
    #[must_use]
    pub fn told(&self) -> Arc<watch::Sender<Told>> {
        Arc::clone(&self.told)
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
    pub fn in_place(&self) -> watch::Receiver<Generation> {
        self.in_place.clone()
    }

    /// What was done last.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<Applied> {
        self.applied.clone()
    }

    /// The host is in no cluster.
    pub fn outside(&self) {
        self.link.send_modify(|link| link.managers = None);
        self.told.send_replace(Told::Outside);
    }

    /// Waits until nothing of a host that is in no cluster is left in the kernel, nor in the engine if that answers. What takes
    /// too long is tried again, and once more when an agent with this state folder starts.
    pub async fn cleared(&self) {
        let (mut applied, mut left) = (self.applied.clone(), self.left.clone());
        let cleared = async {
            let kernel = applied.wait_for(|applied| applied.is_clear).await.is_ok();
            kernel && left.wait_for(|left| *left != Left::Something).await.is_ok_and(|left| *left == Left::Nothing)
        };
        if !tokio::time::timeout(CLEAR_TIMEOUT, cleared).await.unwrap_or_default() {
            tracing::warn!("networks of the cluster are not cleared away yet");
        }
    }
}
