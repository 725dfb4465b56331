//! Runs the real agent session and worker on a simulated engine and network.

use super::{engine::Engine, kernel::Kernel};
use crate::{
    bug::{self, Bug, FaultyWorker},
    net::Connector,
    topology::{identity, node_id},
};
use axum::body::Body;
use bytes::Bytes;
use futures_util::{StreamExt, future::BoxFuture};
use http::{Request, StatusCode};
use std::{
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use swarm_host::session::{
    Dialer, QuestionHandlers, Session, SessionState, SessionStream, UsageSource,
    machine::SessionEnd,
};
use swarm_network::NetworkConfig;
use swarm_pki::StateIndex;
use swarm_protocol::{
    Generation, NodeConfig,
    history::HistoryMarks,
    paths,
    usage::{ResourceUsage, UsageReport, UsageSelection, VolumeList},
};
use swarm_tasks::{
    executor::{ContainerId, Executor},
    worker::{WorkerConfig, WorkerHandle},
};
use swarm_types::{NodeDescription, NodeDevice, Platform, RemoteManager, Resources, Role};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

/// Small enough that the services can fill a node.
pub(crate) const NANO_CPUS: i64 = 4_000_000_000;
const MEMORY_BYTES: i64 = 16 << 30;
/// Limits the queued chunks, as a real connection does.
const SEND_QUEUE: usize = 16;

#[derive(Debug, Clone, Default)]
pub(crate) struct PersistedState {
    pub(crate) managers: Vec<RemoteManager>,
    pub(crate) fallback_addrs: Vec<String>,
    pub(crate) orders: Generation,
    pub(crate) copy_refusal: Option<String>,
    /// A clone shares this channel, so a copy of a host needs a new one.
    pub(crate) history_tx: watch::Sender<HistoryMarks>,
}

/// The handles through which the checks observe a running agent.
#[derive(Clone)]
pub(crate) struct RunningAgent {
    pub(crate) orders: watch::Receiver<Option<NodeConfig>>,
    pub(crate) session: watch::Receiver<SessionState>,
    pub(crate) worker: WorkerHandle,
    pub(crate) network_config: watch::Receiver<NetworkConfig>,
}

#[derive(Clone)]
pub(crate) struct AgentSetup {
    pub(crate) host_index: usize,
    pub(crate) connector: Connector,
    pub(crate) engine: Engine,
    pub(crate) kernel: Kernel,
    /// The usage of each running task.
    pub(crate) task_nano_cpus: Arc<AtomicU64>,
    pub(crate) persisted: Arc<Mutex<PersistedState>>,
    /// The address of the manager on the same host, while there is one.
    pub(crate) local_manager: watch::Receiver<Vec<String>>,
    pub(crate) running: Arc<Mutex<Option<RunningAgent>>>,
    /// Stands for the hints of managers, because the simulation has no UDP.
    pub(crate) hint_tx: watch::Sender<String>,
    pub(crate) bug: Option<Bug>,
}

impl AgentSetup {
    /// An agent that is down has the default state.
    pub(crate) fn session_state(&self) -> SessionState {
        let running = self.running.lock().expect("the lock is not poisoned");
        running.as_ref().map(|running| running.session.borrow().clone()).unwrap_or_default()
    }

    pub(crate) fn has_session(&self) -> bool {
        let running = self.running.lock().expect("the lock is not poisoned");
        running.as_ref().is_some_and(|running| running.session.borrow().manager.is_some())
    }

    /// Returns the generation of the assignments, or `None` while the agent is down.
    pub(crate) fn generation(&self) -> Option<Generation> {
        let running = self.running.lock().expect("the lock is not poisoned");
        running.as_ref().map(|running| running.worker.generation())
    }

    /// Returns the role that the agent last received, after its log index.
    pub(crate) fn ordered_role(&self) -> Option<(u64, Role)> {
        let running = self.running.lock().expect("the lock is not poisoned");
        let orders = running.as_ref()?.orders.borrow();
        orders.as_ref().map(|orders| (orders.generation.index, orders.role))
    }
}

/// Runs until the process is killed.
pub(crate) async fn run(setup: AgentSetup, has_gpu: bool) {
    let usage_source = Arc::new(setup.clone());
    let hostname = format!("node-{}", setup.host_index);
    let (network_config, network_config_rx) = watch::channel(NetworkConfig::Unknown);
    setup.engine.follow_assignments(network_config_rx.clone());
    let (applied_generation, applied_generation_rx) = watch::channel(Generation::default());
    let config = WorkerConfig {
        dir: None,
        node_id: node_id(setup.host_index),
        hostname: hostname.clone(),
        prefer_offline_images: true,
        networks: Arc::new(network_config),
    };
    let worker = WorkerHandle::open(config, setup.engine.executor())
        .await
        .expect("a worker without records opens");

    let description = NodeDescription {
        hostname,
        platform: Platform { architecture: "x86_64".into(), os: "linux".into() },
        resources: Resources {
            nano_cpus: NANO_CPUS,
            memory_bytes: MEMORY_BYTES,
            ..Resources::default()
        },
        devices: Vec::from_iter(has_gpu.then(|| NodeDevice {
            name: "sim/gpu=uuid".into(),
            aliases: vec!["sim/gpu=0".into()],
        })),
        ..NodeDescription::default()
    };

    let persisted = setup.persisted.lock().expect("the lock is not poisoned").clone();
    let (managers, managers_rx) = watch::channel(persisted.managers);
    let (_description, description_rx) = watch::channel(Some(description));
    let orders = Arc::new(watch::Sender::new(None));
    let state = Arc::new(watch::Sender::new(SessionState {
        copy_refusal: persisted.copy_refusal,
        ..SessionState::default()
    }));
    let running = RunningAgent {
        orders: orders.subscribe(),
        session: state.subscribe(),
        worker: worker.clone(),
        network_config: network_config_rx.clone(),
    };
    *setup.running.lock().expect("the lock is not poisoned") = Some(running.clone());

    let session = Session {
        node_id: node_id(setup.host_index),
        data_path_addr: None,
        tunnel: None,
        applied_generation: Some(applied_generation_rx),
        network_inspector: None,
        tasks: FaultyWorker { worker, bug: setup.bug },
        log_subscriptions_tx: None,
        stream_calls_tx: None,
        usage_source: Some(usage_source),
        question_handlers: QuestionHandlers::default(),
        image_server: None,
        dialer: Arc::new(SimulatedDialer { connector: setup.connector, bug: setup.bug }),
        managers: managers_rx,
        hint_rx: Some(setup.hint_tx.subscribe()),
        history_tx: persisted.history_tx,
        stored_fallback_addrs: persisted.fallback_addrs,
        local_manager_addrs: setup.local_manager,
        description: description_rx,
        node_config: orders,
        stored_config_generation: persisted.orders,
        state,
        stop: CancellationToken::new(),
    };

    tokio::spawn(persist_copy_refusal(running.session.clone(), Arc::clone(&setup.persisted)));
    if setup.bug == Some(Bug::ForgottenHistory) {
        tokio::spawn(bug::forget_history(session.history_tx.clone()));
    }
    if setup.bug == Some(Bug::NervousAgent) {
        tokio::spawn(stop_container_on_session_loss(running.session, setup.engine));
    }

    tokio::join!(
        session.run(),
        persist_managers(running.orders, managers, &setup.persisted),
        setup.kernel.follow(network_config_rx, applied_generation)
    );
}

/// Saves the manager list from each update, so that it survives a restart.
async fn persist_managers(
    mut orders: watch::Receiver<Option<NodeConfig>>,
    managers: watch::Sender<Vec<RemoteManager>>,
    persisted: &Mutex<PersistedState>,
) {
    while orders.changed().await.is_ok() {
        let Some(orders) = orders.borrow_and_update().clone() else { continue };
        let mut persisted = persisted.lock().expect("the lock is not poisoned");
        persisted.orders = orders.generation;
        if !orders.managers.is_empty() {
            persisted.managers.clone_from(&orders.managers);
            persisted.fallback_addrs.clone_from(&orders.fallback_addrs);
            managers.send_if_modified(|known| {
                let changed = *known != orders.managers;
                known.clone_from(&orders.managers);
                changed
            });
        }
    }
}

async fn persist_copy_refusal(
    mut session: watch::Receiver<SessionState>,
    persisted: Arc<Mutex<PersistedState>>,
) {
    while session.changed().await.is_ok() {
        let refusal = session.borrow_and_update().copy_refusal.clone();
        persisted.lock().expect("the lock is not poisoned").copy_refusal = refusal;
    }
}

async fn stop_container_on_session_loss(
    mut session: watch::Receiver<SessionState>,
    engine: Engine,
) {
    while session.wait_for(|s| s.manager.is_some()).await.is_ok()
        && session.wait_for(|s| s.manager.is_none()).await.is_ok()
    {
        if let Some(task) = engine.running().first() {
            engine
                .executor()
                .stop(&ContainerId::new(task.as_str()), Duration::ZERO)
                .await
                .expect("it stops");
        }
    }
}

struct SimulatedDialer {
    connector: Connector,
    bug: Option<Bug>,
}

impl Dialer for SimulatedDialer {
    fn open<'a>(
        &'a self,
        addr: &'a str,
        first: Bytes,
    ) -> BoxFuture<'a, Result<SessionStream, SessionEnd>> {
        Box::pin(async move {
            let (outgoing, queue) = mpsc::channel(SEND_QUEUE);
            outgoing.try_send(first).expect("the queue is new");
            let drops_responses = self.bug == Some(Bug::SilentOriginal);
            let frames = ReceiverStream::new(queue).filter(move |frame: &Bytes| {
                std::future::ready(!(drops_responses && bug::is_response(frame)))
            });
            let body = Body::from_stream(frames.map(Ok::<_, io::Error>));
            let request = Request::post(paths::SESSION).body(body).expect("a request");
            let response = self
                .connector
                .send_one(addr, request)
                .await
                .map_err(|error| SessionEnd::TryAnotherManager(error.to_string()))?;
            if response.status() == StatusCode::FORBIDDEN {
                return Err(SessionEnd::Removed);
            }
            let incoming = response
                .into_body()
                .into_data_stream()
                .map(|chunk| chunk.map_err(|error| error.to_string()));
            Ok(SessionStream { outgoing, incoming: incoming.boxed() })
        })
    }
}

pub(crate) fn connector(net: &crate::net::Net, host_index: usize) -> Connector {
    let peer = swarm_pki::Peer::Worker(identity(
        host_index,
        swarm_pki::Role::Worker,
        StateIndex::default(),
    ));
    Connector { net: net.clone(), host: crate::topology::host_ip(host_index), peer }
}

impl UsageSource for AgentSetup {
    fn sample(&self) -> BoxFuture<'_, Option<UsageReport>> {
        let usage = ResourceUsage {
            nano_cpus: self.task_nano_cpus.load(Ordering::Relaxed),
            memory_bytes: 0,
        };
        let tasks = self.engine.running().into_iter().map(|task| (task, usage)).collect();
        Box::pin(std::future::ready(Some(UsageReport { tasks, ..UsageReport::default() })))
    }

    fn sample_selection(&self, _: UsageSelection) -> BoxFuture<'_, Option<UsageReport>> {
        self.sample()
    }

    fn volumes(&self) -> Option<Arc<VolumeList>> {
        None
    }
}
