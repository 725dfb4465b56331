//! Holds the dependencies that all API handlers share.

use crate::{node_access::NodeAccess, summarizer::Summarizer};
use axum::body::Body;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use std::sync::Arc;
use swarm_admission::{
    Committer,
    audit::RefusalLimiter,
    ca::{external::ExternalCaClient, renewal_window::RenewalWindow},
    registries::LocalEngine,
};
use swarm_monitoring::{LeaderStatus, ProblemSources};
use swarm_nodes::{
    events::EventLog, logs::Logs, relay::Nodes, reports::FindingsCache, streams::NodeStreams,
};
use swarm_pki::ClockFault;
use swarm_store::Store;
use swarm_types::{NodeId, RemoteManager};
use tokio::sync::{Mutex, watch};

/// A request extension: another manager forwarded this request, so it is not forwarded again.
#[derive(Debug, Clone, Copy)]
pub struct ForwardedMarker;

pub type ForwardFuture<'a> = BoxFuture<'a, Result<Response<Body>, ForwardError>>;

/// Sends requests to other managers.
pub trait Forwarder: Send + Sync {
    /// Returns the response unchanged, including error statuses. Fails soon after `to` has lost the
    /// leadership.
    fn forward<'a>(&'a self, to: &'a RemoteManager, request: Request<Body>) -> ForwardFuture<'a>;

    /// Like `forward`, but `to` may be a follower, so the caller must limit the time.
    fn send_to_manager<'a>(
        &'a self,
        to: &'a RemoteManager,
        request: Request<Body>,
    ) -> ForwardFuture<'a> {
        self.forward(to, request)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("manager {} at {} did not respond: {reason}", to.node_id, to.addr)]
pub struct ForwardError {
    pub to: RemoteManager,
    pub reason: String,
    /// Whether the request may have arrived. If so, a write must not be retried.
    pub sent: bool,
}

/// What the listener of this manager has made of the port for users.
#[derive(Debug, Clone, Default)]
pub(crate) enum PortStatus {
    #[default]
    Closed,
    Open(u16),
    /// The listener keeps trying. The text has the reason.
    Failed(u16, String),
}

/// The controllers share the public fields.
#[derive(Clone)]
pub struct Context {
    pub committer: Committer,
    pub status: LeaderStatus,
    pub problems: ProblemSources,
    pub(crate) store: Store,
    pub(crate) forward: Arc<dyn Forwarder>,
    pub(crate) node_id: NodeId,
    /// Serializes the writes of browser sessions and logins, and of the settings that end them.
    pub(crate) sessions_lock: Arc<Mutex<()>>,
    pub(crate) port_status_tx: watch::Sender<PortStatus>,
    pub(crate) summarizer: Arc<Summarizer>,
    pub(crate) events: EventLog,
    pub(crate) logs: Logs,
    pub(crate) nodes: Nodes,
    pub(crate) node_access: Option<NodeAccess>,
    pub(crate) refusals: Arc<RefusalLimiter>,
    pub(crate) external: ExternalCaClient,
    pub(crate) renewal_window: RenewalWindow,
    pub(crate) clock_fault: Arc<dyn Fn() -> Option<ClockFault> + Send + Sync>,
}

impl Context {
    #[must_use]
    pub fn new(
        store: Store,
        forward: Arc<dyn Forwarder>,
        node_id: NodeId,
        events: EventLog,
        logs: Logs,
        nodes: Nodes,
    ) -> Self {
        let status = LeaderStatus::default();
        let findings = FindingsCache::new(store.clone(), nodes.clone());

        Self {
            committer: Committer::new(store.clone()),
            problems: ProblemSources::new(store.clone(), status.clone(), findings),
            status,
            store,
            forward,
            node_id,
            sessions_lock: Arc::default(),
            port_status_tx: watch::Sender::default(),
            summarizer: Arc::default(),
            events,
            logs,
            nodes,
            node_access: None,
            refusals: Arc::default(),
            external: ExternalCaClient::default(),
            renewal_window: RenewalWindow::default(),
            clock_fault: Arc::new(|| None),
        }
    }

    /// Sets the clock check. Without a leader, clients receive its finding instead of the "no
    /// leader" error.
    #[must_use]
    pub fn with_clock(
        self,
        clock_fault: impl Fn() -> Option<ClockFault> + Send + Sync + 'static,
    ) -> Self {
        Self { clock_fault: Arc::new(clock_fault), ..self }
    }

    /// Lets the API reach the containers of tasks and the volumes of nodes.
    #[must_use]
    pub fn with_node_streams(self, streams: NodeStreams) -> Self {
        Self { node_access: Some(NodeAccess::new(streams)), ..self }
    }

    #[must_use]
    pub fn with_external_ca(self, external: ExternalCaClient) -> Self {
        Self { external, ..self }
    }

    #[must_use]
    pub fn with_renewal_window(self, renewal_window: RenewalWindow) -> Self {
        Self { renewal_window, ..self }
    }

    #[must_use]
    pub fn local_engine(&self) -> LocalEngine {
        let streams = self.node_access.as_ref().map(|access| access.streams.clone());
        LocalEngine::new(streams, self.node_id)
    }
}
