//! Runs thousands of nodes in one process, with the agent's real session. [`NodeKind`] says what
//! runs behind it.
//!
//! Each node has its own certificate and TLS connection, so the managers cannot distinguish it from
//! a real node. The nodes persist nothing, because they would all share one disk.

mod instant_worker;
mod run;
mod synthetic_host;

pub use run::{
    Cost, ReportCost, RunReport, Scenario, measure_alerts, measure_node_down,
    measure_usage_reports, run,
};

use crate::managers::{Managers, NodeIdentity, admit_with};
use anyhow::{Context, Result, ensure};
use instant_worker::InstantWorker;
use std::{net::SocketAddr, sync::Arc, time::Duration};
use swarm_host::{
    identity::manager_requests,
    session::{QuestionHandlers, Session, SessionState, TaskWorker, TlsDialer},
};
use swarm_network::NetworkConfig;
use swarm_pki::{LiveIdentity, RootBundle};
use swarm_protocol::Generation;
use swarm_tasks::{
    executor::fake::FakeEngine,
    worker::{WorkerConfig, WorkerHandle},
};
use swarm_types::{NodeDescription, Platform, Resources};
use synthetic_host::{ObservedWorker, SyntheticHost};
use tokio::{
    sync::{Semaphore, watch},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

/// The number of nodes that join concurrently. They share one address, and a manager limits the
/// handshakes of each address.
const JOINING_MAX: usize = 24;
/// How long all nodes may take to join and open their sessions.
const JOIN_TIMEOUT: Duration = Duration::from_secs(300);
/// The resources that each node reports.
const NANO_CPUS: i64 = 8_000_000_000;
const MEMORY_BYTES: i64 = 16 << 30;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeKind {
    /// The agent's worker over a fake engine.
    Full,
    /// Only the session. On two cores, the workers of 5,000 nodes need so much CPU time that their
    /// sessions time out.
    SessionOnly,
}

/// Nodes with open sessions. Dropping them ends the sessions.
pub struct HollowNodes {
    nodes: Vec<Node>,
}

struct Node {
    hostname: String,
    dialer: Arc<TlsDialer>,
    state: watch::Receiver<SessionState>,
    network_config_rx: watch::Receiver<NetworkConfig>,
    _stop: tokio_util::sync::DropGuard,
    /// The session stops when these senders are dropped.
    _inputs: (
        watch::Sender<RootBundle>,
        watch::Sender<Vec<swarm_types::RemoteManager>>,
        watch::Sender<Vec<String>>,
    ),
    _description: watch::Sender<Option<NodeDescription>>,
}

impl HollowNodes {
    /// Joins `count` workers and waits until each has a session.
    pub async fn join(managers: &Managers, count: usize, kind: NodeKind) -> Result<Self> {
        let token = managers.members()[0].join_token("Worker").await?;
        let leader = managers.leader().await?.addr();
        let first = crate::managers::admit(leader, &token).await?;
        let roots = first.roots.clone();
        let permits = Arc::new(Semaphore::new(JOINING_MAX));
        let mut joining = JoinSet::new();
        for number in 1..count {
            let token = token.clone();
            let roots = roots.clone();
            let permits = Arc::clone(&permits);
            joining.spawn(async move {
                let _permit = permits.acquire_owned().await?;
                let mut node =
                    Node::start(admit_with(leader, &token, &roots).await?, number, kind).await?;
                tokio::time::timeout(JOIN_TIMEOUT, node.state.wait_for(|state| state.was_accepted))
                    .await??;
                anyhow::Ok(node)
            });
        }
        let mut nodes = vec![Node::start(first, 0, kind).await?];
        while let Some(node) = joining.join_next().await {
            nodes.push(node??);
        }
        let joined = Self { nodes };
        joined.wait_for_sessions(None).await?;
        Ok(joined)
    }

    /// Opens the sessions of the managers' own nodes, which are otherwise down.
    async fn add_manager_nodes(&mut self, managers: &Managers) -> Result<()> {
        for manager in managers.members() {
            self.nodes
                .push(Node::start(manager.load_identity()?, self.count(), NodeKind::Full).await?);
        }
        self.wait_for_sessions(None).await
    }

    /// Waits until every node has an open session with a manager other than `except`.
    async fn wait_for_sessions(&self, except: Option<SocketAddr>) -> Result<()> {
        let except = except.map(|addr| addr.to_string());
        let deadline = tokio::time::Instant::now() + JOIN_TIMEOUT;
        for node in &self.nodes {
            let mut state = node.state.clone();
            let opened = tokio::time::timeout_at(
                deadline,
                state.wait_for(|s| s.manager.is_some() && s.manager != except),
            );
            opened
                .await
                .context("not all nodes got a session in time")?
                .context("a session stopped permanently")?;
        }
        Ok(())
    }

    /// Ends the session of one node, and makes it leave the cluster through the manager at `addr`.
    /// Returns its host name.
    async fn leave_one(&mut self, addr: SocketAddr) -> Result<String> {
        let Node { hostname, dialer, .. } = self.nodes.pop().context("no node is left")?;
        let roots = dialer.roots.borrow().clone();
        manager_requests::leave(&addr.to_string(), Arc::clone(&dialer.identity), &roots).await?;
        Ok(hostname)
    }

    /// Counts the nodes that have an open session.
    #[must_use]
    pub fn open(&self) -> usize {
        self.nodes.iter().filter(|n| n.state.borrow().manager.is_some()).count()
    }

    /// Returns a receiver of each node's network configuration.
    #[must_use]
    pub fn network_configs(&self) -> Vec<watch::Receiver<NetworkConfig>> {
        self.nodes.iter().map(|n| n.network_config_rx.clone()).collect()
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.nodes.len()
    }
}

impl Node {
    async fn start(identity: NodeIdentity, number: usize, kind: NodeKind) -> Result<Self> {
        ensure!(!identity.managers.is_empty(), "the cluster named no manager");
        let node_id = identity.node_id;
        let hostname = format!("hollow-{number}");
        let networks: Arc<watch::Sender<NetworkConfig>> = Arc::default();
        let network_config_rx = networks.subscribe();
        if kind == NodeKind::SessionOnly {
            return Ok(Self::start_session(
                identity,
                hostname,
                InstantWorker::default(),
                network_config_rx,
            ));
        }
        let config = WorkerConfig {
            dir: None,
            node_id,
            hostname: hostname.clone(),
            prefer_offline_images: true,
            networks,
        };
        let tasks = WorkerHandle::open(config, Arc::new(FakeEngine::<()>::default())).await?;
        Ok(Self::start_session(identity, hostname, tasks, network_config_rx))
    }

    fn start_session(
        identity: NodeIdentity,
        hostname: String,
        tasks: impl TaskWorker,
        network_config_rx: watch::Receiver<NetworkConfig>,
    ) -> Self {
        let NodeIdentity { node_id, managers, credentials, roots } = identity;
        let description = NodeDescription {
            hostname: hostname.clone(),
            platform: Platform { architecture: "x86_64".into(), os: "linux".into() },
            resources: Resources {
                nano_cpus: NANO_CPUS,
                memory_bytes: MEMORY_BYTES,
                ..Resources::default()
            },
            ..NodeDescription::default()
        };
        let (roots, roots_seen) = watch::channel(roots);
        let (managers, managers_seen) = watch::channel(managers);
        let (own, own_seen) = watch::channel(Vec::new());
        let (description, description_seen) = watch::channel(Some(description));
        let state = Arc::new(watch::Sender::new(SessionState::default()));
        let stop = CancellationToken::new();
        let dialer = Arc::new(TlsDialer {
            identity: Arc::new(LiveIdentity::new(credentials)),
            roots: roots_seen,
            epoch_guard: None,
        });
        let node = Self {
            hostname,
            dialer: Arc::clone(&dialer),
            state: state.subscribe(),
            network_config_rx,
            _stop: stop.clone().drop_guard(),
            _inputs: (roots, managers, own),
            _description: description,
        };
        let host = Arc::new(SyntheticHost::new(&node.hostname));
        let session = Session {
            node_id,
            data_path_addr: None,
            tunnel: None,
            applied_generation: None,
            network_inspector: Some(Arc::clone(&host) as _),
            tasks: ObservedWorker { worker: tasks, host: Arc::clone(&host) },
            log_subscriptions_tx: None,
            stream_calls_tx: None,
            usage_source: Some(host),
            question_handlers: QuestionHandlers::default(),
            image_server: None,
            dialer,
            managers: managers_seen,
            hint_rx: None,
            history_tx: watch::Sender::default(),
            stored_fallback_addrs: vec![],
            local_manager_addrs: own_seen,
            description: description_seen,
            node_config: Arc::new(watch::Sender::new(None)),
            stored_config_generation: Generation::default(),
            state,
            stop,
        };
        tokio::spawn(session.run());
        node
    }
}
