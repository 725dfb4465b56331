//! Opens the worker, then maintains the session with a manager and serves the calls for logs,
//! streams and images.

use super::{
    attachment_client::AttachmentClient, history_file::store_marks,
    task_tunnels::serve_task_sockets,
};
use crate::host_context::HostContext;
use std::{net::IpAddr, sync::Arc, time::Duration};
use swarm_gateway::{
    doctor::ManagerChecks,
    metrics::{MemberSources, UsageSampler},
};
use swarm_host::{
    blocking::run_blocking,
    session::{EpochGuard, HintListener, QuestionHandlers, Session, SessionState, TlsDialer},
    streams::{calls::serve_calls, manager_dialer::ManagerDialer},
};
use swarm_network::{AttachmentApi, Networks, observe_taken_ports};
use swarm_pki::{LiveIdentity, RootBundle};
use swarm_protocol::{
    Generation, NodeConfig,
    history::HistoryMarks,
    questions::{AppliedSettings, DataPathPresence, TakenPorts},
};
use swarm_tasks::{
    images::ImageRpc,
    logs::LogReader,
    worker::{WorkerConfig, WorkerHandle},
};
use swarm_types::{Backoff, NodeDescription, NodeId, RemoteManager, error_chain::chain};
use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

/// Pauses between attempts to open the worker.
const WORKER_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

const LOG_SUBSCRIPTIONS_QUEUED_MAX: usize = 64;
const STREAM_CALLS_QUEUED_MAX: usize = 256;

pub(crate) struct SessionRunner {
    pub(crate) host: HostContext,
    pub(crate) node_id: NodeId,
    pub(crate) data_path_addr: Option<IpAddr>,
    pub(crate) identity: Arc<LiveIdentity>,
    pub(crate) roots: watch::Receiver<RootBundle>,
    pub(crate) managers: watch::Receiver<Vec<RemoteManager>>,
    pub(crate) listen_addr: String,
    pub(crate) hint_rx: watch::Receiver<String>,
    pub(crate) hint_tx: watch::Sender<String>,
    pub(crate) history_tx: watch::Sender<HistoryMarks>,
    pub(crate) stored_fallback_addrs: Vec<String>,
    pub(crate) local_manager_addrs: watch::Receiver<Vec<String>>,
    pub(crate) description: watch::Receiver<Option<NodeDescription>>,
    pub(crate) node_config: Arc<watch::Sender<Option<NodeConfig>>>,
    pub(crate) stored_config_generation: Generation,
    pub(crate) state: Arc<watch::Sender<SessionState>>,
    pub(crate) worker: Arc<watch::Sender<Option<WorkerHandle>>>,
    pub(crate) stop: CancellationToken,
}

impl SessionRunner {
    pub(crate) async fn run(self) {
        let stop = self.stop.clone();
        let Some(worker) = stop.run_until_cancelled(self.open_worker()).await else {
            return;
        };

        let networks = self.host.networks.clone();
        let tunnel =
            tokio::task::spawn_blocking(move || networks.tunnel_end()).await.unwrap_or_default();
        let calls = AttachmentClient {
            history_rx: self.history_tx.subscribe(),
            identity: Arc::clone(&self.identity),
            roots: self.roots.clone(),
            managers: self.managers.clone(),
            session: self.state.subscribe(),
        };

        let (log_subscriptions_tx, log_subscriptions_rx) =
            mpsc::channel(LOG_SUBSCRIPTIONS_QUEUED_MAX);
        let (stream_calls_tx, stream_calls_rx) = mpsc::channel(STREAM_CALLS_QUEUED_MAX);
        let dialer = ManagerDialer {
            node_id: self.node_id,
            identity: Arc::clone(&self.identity),
            roots: self.roots.clone(),
            local_manager_addrs: self.local_manager_addrs.clone(),
            managers: self.managers.clone(),
        };
        let logs = LogReader::new(
            Arc::clone(&self.host.executor),
            self.host.log_archive.clone(),
            dialer.clone(),
            worker.clone(),
        );
        let _image_sharing = self
            .host
            .images
            .join(ImageRpc { dialer: dialer.clone(), session: self.state.subscribe() });

        let (manager_copies_tx, manager_copies_rx) = watch::channel(Vec::new());
        let hints = HintListener {
            listen_addr: self.listen_addr,
            node_id: self.node_id,
            roots: self.roots.clone(),
            managers: self.managers.clone(),
            session: self.state.subscribe(),
            hint_tx: self.hint_tx,
            identity: Arc::clone(&self.identity),
            history_rx: self.history_tx.subscribe(),
            manager_copies_tx,
        };

        let manager_checks = ManagerChecks {
            manager_copies_rx,
            identity: Arc::clone(&self.identity),
            roots: self.roots.clone(),
            managers: self.managers.clone(),
            session: self.state.subscribe(),
        };
        let checks = self.host.doctor.add_member_checks(
            self.node_id,
            manager_checks,
            self.host.networks.clone(),
        );
        let _metric_sources = self.host.metrics.add_member(MemberSources {
            worker: worker.clone(),
            checks: Arc::clone(&checks),
            identity: Arc::clone(&self.identity),
            roots: self.roots.clone(),
            session: self.state.subscribe(),
        });

        let epoch_guard = EpochGuard {
            history_rx: self.history_tx.subscribe(),
            manager_dir: self.host.paths.manager.clone(),
            managers: self.managers.clone(),
        };
        let sampler =
            UsageSampler::new(worker.clone(), self.host.networks.clone(), &self.host.engine);
        let allows_streams = self.host.config.remote_access;
        let networks = self.host.networks.clone();
        let configured = self.host.networks.clone();
        let session = Session {
            tunnel,
            node_id: self.node_id,
            data_path_addr: self.data_path_addr,
            applied_generation: Some(self.host.networks.applied_generation()),
            network_inspector: Some(Arc::clone(&checks) as _),
            tasks: worker,
            log_subscriptions_tx: Some(log_subscriptions_tx),
            stream_calls_tx: if allows_streams { Some(stream_calls_tx.clone()) } else { None },
            usage_source: Some(Arc::new(sampler)),
            question_handlers: QuestionHandlers::default()
                .with::<DataPathPresence, _>(move |(peer, address)| {
                    networks.clone().probe_peer(peer, address)
                })
                .with::<AppliedSettings, _>(move |desired| {
                    std::future::ready(configured.observe_settings(&desired))
                })
                .with::<TakenPorts, _>(|ports| run_blocking(move || observe_taken_ports(&ports))),
            image_server: Some(Arc::new(self.host.images.clone())),
            dialer: Arc::new(TlsDialer {
                identity: self.identity,
                roots: self.roots,
                epoch_guard: Some(epoch_guard),
            }),
            managers: self.managers,
            hint_rx: Some(self.hint_rx),
            history_tx: self.history_tx.clone(),
            stored_fallback_addrs: self.stored_fallback_addrs,
            local_manager_addrs: self.local_manager_addrs,
            description: self.description,
            node_config: self.node_config,
            stored_config_generation: self.stored_config_generation,
            state: Arc::clone(&self.state),
            stop: self.stop,
        };

        let task_tunnels =
            serve_task_sockets(&self.host.task_sockets, dialer.clone(), self.state.subscribe());
        let accepted = notify_networks_of_sessions(self.state, Arc::new(calls), self.host.networks);

        // Streams survive a reconnect. They stop only with the session loop.
        tokio::select! {
            () = session.run() => {}
            () = accepted => {}
            () = task_tunnels => {}
            () = hints.run() => {}
            () = store_marks(&self.host.paths.history_marks, self.history_tx.subscribe()) => {}
            () = checks.monitor_paths() => {}
            () = logs.run(log_subscriptions_rx) => {}
            () = self.host.images.remove_old_images(self.host.config.image_gc_threshold) => {}
            () = self.host.images.record_tag_times() => {}
            () = serve_calls(dialer, stream_calls_rx, self.host.streams_tx) => {}
        }
    }

    /// Retries until the worker opens. Reuses the worker of an earlier session.
    async fn open_worker(&self) -> WorkerHandle {
        let opened = self.worker.borrow().clone();
        if let Some(worker) = opened {
            return worker;
        }

        let mut backoff = WORKER_BACKOFF;
        loop {
            match open_worker(&self.host, self.node_id).await {
                Ok(worker) => {
                    self.worker.send_replace(Some(worker.clone()));
                    return worker;
                }
                Err(error) => {
                    tracing::error!(error, "could not open the worker; retrying")
                }
            }
            sleep(backoff.next_delay()).await;
        }
    }
}

/// Notifies the network module each time a manager accepts this node.
async fn notify_networks_of_sessions(
    state: Arc<watch::Sender<SessionState>>,
    calls: Arc<AttachmentClient>,
    networks: Networks,
) {
    let mut state = state.subscribe();
    let mut previous = None;
    loop {
        let manager = state.borrow_and_update().manager.clone();
        if manager.is_some() && manager != previous {
            networks.on_session_opened(Arc::clone(&calls) as Arc<dyn AttachmentApi>);
        }
        previous = manager;

        if state.changed().await.is_err() {
            return;
        }
    }
}

pub(crate) async fn open_worker(
    host: &HostContext,
    node_id: NodeId,
) -> Result<WorkerHandle, String> {
    let config = WorkerConfig {
        dir: Some(host.paths.worker.clone()),
        node_id,
        hostname: host.config.hostname.clone(),
        prefer_offline_images: host.config.prefer_offline_images,
        networks: host.networks.config_tx(),
    };
    WorkerHandle::open(config, Arc::clone(&host.executor)).await.map_err(|error| chain(&error))
}
