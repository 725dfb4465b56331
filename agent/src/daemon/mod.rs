//! Wires the agent's modules together, spawns their loops and handles signals.

mod clean_up;
mod description;
mod helper_table;
mod lock;
mod systemd;

pub use crate::node::NodeStartError;
pub use clean_up::clean_up;
pub use helper_table::HELPERS;
pub use lock::LockError;

use crate::{config::Config, host_context::HostContext, node::Node, paths::Paths};
use description::DescriptionLoop;
use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use lock::StateLock;
use std::{
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use swarm_backend::Endpoint;
use swarm_engine::Engine;
use swarm_files::beneath::{Directory, LinkPolicy};
use swarm_gateway::{
    Gateway, NodeServices, Socket, VolumeGuard,
    doctor::Doctor,
    listener::{BindError, Listener, ServerTlsError, server_tls},
    metrics::{self, Metrics},
};
use swarm_host::logging;
use swarm_network::{EngineNetworks, NetworkError, Networks, driver_name};
use swarm_tasks::{
    executor::{DockerExecutor, Executor as _, job_standby},
    images::Images,
    log_files::LogArchive,
    selinux::Selinux,
    volumes::{VolumeRetention, Volumes},
};
use systemd::InheritedSockets;
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::{mpsc, watch},
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

const STOP_TIMEOUT: Duration = Duration::from_secs(15);
const STATE_DIR_MODE: u32 = 0o700;
/// Marks directories that all users share, such as `/tmp`.
const STICKY: u32 = 0o1000;

#[derive(Debug, thiserror::Error)]
pub enum DaemonError {
    #[error("could not start")]
    Start(#[source] io::Error),
    #[error("could not create the state directory {path}")]
    StateDir {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error(transparent)]
    Bind(#[from] BindError),
    #[error(transparent)]
    Tls(#[from] ServerTlsError),
    #[error(transparent)]
    Node(#[from] NodeStartError),
    /// The loop served the API or the metrics, or watched the engine.
    #[error("a loop of the agent ended unexpectedly")]
    LoopExit,
    #[error(transparent)]
    Network(#[from] NetworkError),
    #[error("the node loop ended unexpectedly")]
    NodeLoopExit,
    #[error("the loops of cluster networks ended unexpectedly")]
    NetworkLoopExit,
    #[error("the clean-up is incomplete: {}", .0.join("; "))]
    CleanUp(Vec<String>),
}

/// Runs the agent until SIGTERM or SIGINT, or until a loop exits unexpectedly. Containers and the
/// manager keep running.
pub fn run(config: Config) -> Result<(), DaemonError> {
    logging::init(config.log_level, config.log_format);
    with_runtime(serve(config))
}

fn with_runtime(work: impl Future<Output = Result<(), DaemonError>>) -> Result<(), DaemonError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(DaemonError::Start)?;
    let result = runtime.block_on(work);

    // Aborts open requests and does not wait for blocking jobs.
    runtime.shutdown_background();
    result
}

async fn serve(config: Config) -> Result<(), DaemonError> {
    let mut signals = Signals::new().map_err(DaemonError::Start)?;
    let paths = Paths::new(&config.state_dir);
    let state_dir = |source| DaemonError::StateDir { path: config.state_dir.clone(), source };
    create_state_dir(&config.state_dir).map_err(state_dir)?;
    let _lock = StateLock::acquire(&paths.lock)?;

    let mut inherited = InheritedSockets::from_environment().await;
    let listeners = bind(&config, &mut inherited).await?;
    let metrics_listener = match &config.metrics_addr {
        Some(addr) => Some(Listener::bind(addr, None).await?),
        None => None,
    };

    HELPERS.take_over(&paths.state_dir).await;

    // A relabelling of the file system resets these labels, and dockerd restarts standalone
    // containers without asking the agent.
    if let Err(error) = Selinux::of_host().share_directory(&paths.resolvers) {
        tracing::warn!(%error, "containers may be unable to read their resolv.conf");
    }

    let engine = Engine::new(config.docker_host.clone());
    let images = Images::new(engine.clone(), paths.state_dir.clone());
    let log_archive = LogArchive::new(paths.kept_logs.clone());
    let (executor, networks, network_loops) = prepare_containers(
        &config,
        &engine,
        &paths,
        inherited,
        Some(images.clone()),
        log_archive.clone(),
    )?;

    let loops = TaskTracker::new();
    let stop = CancellationToken::new();
    let volumes = Volumes::new(engine.clone(), paths.state_dir.clone());
    loops.spawn(stop.clone().run_until_cancelled_owned(volumes.clone().run_clean_up()));
    loops.spawn(stop.clone().run_until_cancelled_owned(Arc::clone(&executor).run_volume_expiry()));

    // These loops end only when `stop` is cancelled.
    let mut critical_loops = FuturesUnordered::new();
    let version_loop = stop.clone().run_until_cancelled_owned(engine.monitor().watch_version());
    critical_loops.push(loops.spawn(version_loop.map(drop)));
    let mut network_loops = loops.spawn(stop.clone().run_until_cancelled_owned(network_loops));

    let (description, described) = watch::channel(None);
    let description = DescriptionLoop {
        executor: Arc::clone(&executor) as _,
        engine_disconnects_rx: engine.monitor().disconnects(),
        hostname: config.hostname.clone(),
        labels: config.labels.clone(),
        generic_resources: config.generic_resources.clone(),
        description,
        driver_fault: watch::Sender::default(),
    };
    let driver_fault = description.driver_fault.subscribe();
    critical_loops
        .push(loops.spawn(stop.clone().run_until_cancelled_owned(description.run()).map(drop)));

    let doctor = Arc::new(Doctor::new(
        config.hostname.clone(),
        engine.clone(),
        Arc::clone(&executor) as _,
        paths.state_dir.clone(),
        paths.manager_socket.clone(),
        networks.forwarding.clone(),
        HELPERS,
    ));
    let metrics = Arc::new(Metrics::new(executor.pull_metrics(), networks.clone()));
    if let Some(listener) = metrics_listener {
        critical_loops.push(loops.spawn(metrics::serve(
            listener,
            Arc::clone(&metrics),
            paths.manager_socket.clone(),
            stop.clone(),
        )));
    }

    let (streams_tx, streams_rx) = mpsc::channel(1);
    let task_files = executor.task_files();
    let claims_rx = executor.local_data().protected_volumes().subscribe();
    let retention =
        VolumeRetention::load(paths.state_dir.join("volume-releases.json"), claims_rx.clone());
    loops.spawn(stop.clone().run_until_cancelled_owned(retention.clone().run()));
    let volume_guard = VolumeGuard::new(claims_rx, Some(retention), config.hostname.clone());
    let host = HostContext {
        metrics,
        streams_tx,
        task_sockets: executor.task_sockets.clone().expect("`prepare_containers` sets them"),
        doctor: Arc::clone(&doctor),
        config: config.clone(),
        paths: paths.clone(),
        engine: engine.clone(),
        executor,
        images: images.clone(),
        log_archive,
        networks: networks.clone(),
        description: described,
        driver_fault,
    };
    let (node, node_loop) = Node::start(host).await?;
    let mut node_loop = tokio::spawn(node_loop);

    let volumes = Some(volumes);
    let services = NodeServices {
        networks: Some(networks.clone()),
        doctor: Some(doctor),
        images: Some(images),
        task_files,
        volumes,
        volume_guard,
    };
    let gateway =
        Gateway::new(&engine, Arc::new(node.clone()), paths.manager_socket.clone(), services);
    critical_loops.push(loops.spawn(gateway.clone().serve_node_streams(streams_rx, stop.clone())));
    for (index, listener) in listeners.into_iter().enumerate() {
        let socket = if index < config.hosts.len() { Socket::Host } else { Socket::Cluster };
        critical_loops.push(loops.spawn(gateway.clone().serve(listener, socket, stop.clone())));
    }

    loops.spawn(stop.clone().run_until_cancelled_owned(systemd::feed_watchdog()));
    systemd::ready();
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        state_dir = %config.state_dir.display(),
        "the agent runs"
    );

    let result = tokio::select! {
        name = signals.next() => {
            tracing::info!(signal = name, "the agent stops");
            systemd::stopping();
            if timeout(STOP_TIMEOUT, node.stop()).await.is_err() {
                tracing::warn!("the node did not stop in time");
            }
            Ok(())
        }
        _ = &mut node_loop => Err(DaemonError::NodeLoopExit),
        _ = critical_loops.next() => Err(DaemonError::LoopExit),
        // Tasks would fail without these loops. The next agent adopts the networks unchanged.
        _ = &mut network_loops => Err(DaemonError::NetworkLoopExit),
    };

    networks.hand_over_dns().await;
    HELPERS.hand_over(&paths.state_dir);
    stop.cancel();
    loops.close();
    if timeout(STOP_TIMEOUT, loops.wait()).await.is_err() {
        tracing::warn!("a loop did not stop in time");
    }
    result
}

/// Connects the executor with the networks. The returned future runs the network loops, and
/// supervises the standby for jobs.
fn prepare_containers(
    config: &Config,
    engine: &Engine,
    paths: &Paths,
    mut inherited: InheritedSockets,
    images: Option<Images>,
    log_archive: LogArchive,
) -> Result<(Arc<DockerExecutor>, Networks, impl Future<Output = ()> + use<>), DaemonError> {
    let executor = DockerExecutor::new(engine, &driver_name(&paths.state_dir), &paths.resolvers);
    let executor =
        executor.with_task_sockets(paths.task_sockets.clone()).with_log_archive(log_archive);
    let journal = job_standby::JobJournal::new(&config.state_dir);
    let executor = Arc::new(
        executor
            .with_images(images, paths.confirmed_images.clone())
            .with_journals(journal.clone(), swarm_volumes::FreezeJournal::new(&paths.state_dir))
            .with_files(paths.files.clone())
            .with_api_sockets(&[&config.hosts[..], &config.cluster_hosts].concat()),
    );

    let engine_networks = Arc::clone(&executor) as Arc<dyn EngineNetworks>;
    let (networks, network_loops) = Networks::new(
        &paths.state_dir,
        &config.plugin_dir,
        &config.proxy_bin,
        config.encrypted_port,
        engine_networks,
    )?;
    executor.watch_networks(&networks);

    let driver_socket = inherited.take(network_loops.driver_socket());
    inherited.remove_unused();

    let network_loops = network_loops.run(driver_socket, Arc::<DockerExecutor>::clone(&executor));
    let standby = job_standby::supervise(journal, engine.to_string());
    let loops = futures_util::future::select(Box::pin(network_loops), Box::pin(standby));
    Ok((executor, networks, loops.map(drop)))
}

/// Creates the directory and restricts it to its owner. Rejects a shared directory, because
/// restricting `/tmp` would break the host.
fn create_state_dir(dir: &Path) -> io::Result<()> {
    let directory = Directory::ensure(dir, LinkPolicy::Protected, STATE_DIR_MODE)?;
    if directory.metadata()?.mode() & STICKY != 0 {
        return Err(io::Error::other("all users share this directory; choose a dedicated one"));
    }

    directory.set_mode(STATE_DIR_MODE)
}

/// Returns the listeners of `hosts`, followed by those of `cluster_hosts`.
async fn bind(
    config: &Config,
    inherited: &mut InheritedSockets,
) -> Result<Vec<Listener>, DaemonError> {
    for host in config.exposed_hosts() {
        tracing::warn!(
            %host,
            "[WARNING] Binding to {host} without --tlsverify is insecure: everyone who can reach \
             it has root on this machine"
        );
    }

    let tls = config.tls.as_ref().map(server_tls).transpose()?.map(Arc::new);
    let mut listeners = Vec::new();
    for host in config.hosts.iter().chain(&config.cluster_hosts) {
        if let Endpoint::Unix(path) = host
            && let Some(socket) = inherited.take(path)
        {
            listeners.push(Listener::adopt(path, socket)?);
        } else {
            listeners.push(Listener::bind(host, tls.clone()).await?);
        }
    }
    Ok(listeners)
}

struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn new() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    async fn next(&mut self) -> &'static str {
        // Both are cancel-safe.
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::fs::PermissionsExt as _};

    #[test]
    fn the_state_directory_is_private_and_a_shared_one_is_rejected() {
        let dir = tempfile::tempdir().expect("a directory");
        let mode = |path: &Path| fs::metadata(path).expect("is there").mode() & 0o7777;
        for (name, before, after) in
            [("new", None, 0o700), ("open", Some(0o755), 0o700), ("shared", Some(0o1777), 0o1777)]
        {
            let path = dir.path().join(name);
            if let Some(before) = before {
                fs::create_dir(&path).expect("a directory");
                fs::set_permissions(&path, fs::Permissions::from_mode(before))
                    .expect("sets the mode");
            }
            assert_eq!(create_state_dir(&path).is_ok(), name != "shared", "{name}");
            assert_eq!(mode(&path), after, "{name}");
        }
    }
}
