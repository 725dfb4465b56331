//! Holds the dependencies that all API handlers share.

use super::{
    audit::RefusalLimiter, leader_status::ControllerFailures, node_access::NodeAccess,
    stack_policy::PolicyLocks, summarizer::Summarizer,
};
use crate::{
    alerts::{AlertSender, deliver},
    ca::{ExternalCaClient, RenewalWindow},
    events::EventLog,
    logs::Logs,
    node_reports::{AutoscaleStatuses, FindingsCache, UsageCache},
    node_streams::NodeStreams,
    store::Store,
    volumes::{BackupProgress, MoveProgress},
};
use axum::body::Body;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use std::sync::Arc;
use swarm_pki::ClockFault;
use swarm_protocol::DiagnoseRequest;
use swarm_types::{NodeDiagnosis, NodeId, RemoteManager};
use tokio::sync::{Mutex, watch};

/// A request extension: another manager forwarded this request, so it is not forwarded again.
#[derive(Debug, Clone, Copy)]
pub struct ForwardedMarker;

pub type ForwardFuture<'a> = BoxFuture<'a, Result<Response<Body>, ForwardError>>;

pub type DiagnosesFuture<'a> = BoxFuture<'a, Vec<NodeDiagnosis>>;

/// Sends requests to other managers.
pub trait Forwarder: Send + Sync {
    /// Returns the response unchanged, including error statuses.
    fn forward<'a>(&'a self, to: &'a RemoteManager, request: Request<Body>) -> ForwardFuture<'a>;

    /// Collects the nodes' diagnoses from the sessions on every manager.
    fn diagnose(&self, _request: DiagnoseRequest) -> DiagnosesFuture<'_> {
        Box::pin(std::future::ready(Vec::new()))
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

#[derive(Clone)]
pub struct Context {
    pub(super) store: Store,
    pub(super) forward: Arc<dyn Forwarder>,
    pub(crate) node_id: NodeId,
    /// Serializes writes of services with fixed published ports or routes, and of the proxy's
    /// settings. Each depends on all services.
    pub(super) ports_lock: Arc<Mutex<()>>,
    /// Serializes network creation. Each creation depends on all networks.
    pub(super) networks_lock: Arc<Mutex<()>>,
    /// Serializes the deployments of stacks with the steps of the deployer.
    pub(super) stacks_lock: Arc<Mutex<()>>,
    /// Serializes the writes of browser sessions, and of the settings that end them all.
    pub(super) sessions_lock: Arc<Mutex<()>>,
    pub(super) policy_locks: Arc<PolicyLocks>,
    pub(super) summarizer: Arc<Summarizer>,
    pub(super) events: EventLog,
    pub(super) logs: Logs,
    pub(crate) move_progress: MoveProgress,
    pub(crate) backup_progress: BackupProgress,
    pub(crate) usage: UsageCache,
    pub(crate) autoscaling: AutoscaleStatuses,
    pub(super) findings: Arc<FindingsCache>,
    pub(crate) controller_failures: ControllerFailures,
    pub(crate) login_failures: watch::Sender<Vec<swarm_health::LoginFailure>>,
    pub(crate) alert_sender: AlertSender,
    pub(super) problem_starts: Arc<std::sync::Mutex<swarm_health::StartTimes>>,
    pub(super) node_access: Option<NodeAccess>,
    pub(super) refusals: Arc<RefusalLimiter>,
    pub(super) external: ExternalCaClient,
    pub(super) renewal_window: RenewalWindow,
    pub(super) clock_fault: Arc<dyn Fn() -> Option<ClockFault> + Send + Sync>,
}

impl Context {
    #[must_use]
    pub fn new(
        store: Store,
        forward: Arc<dyn Forwarder>,
        node_id: NodeId,
        events: EventLog,
        logs: Logs,
    ) -> Self {
        let ports_lock = Arc::default();
        let networks_lock = Arc::default();
        let external = ExternalCaClient::default();
        let nodes = Arc::clone(&forward);
        let findings = Arc::new(FindingsCache::new(
            store.clone(),
            Box::new(move || Box::pin(run_checks(Arc::clone(&nodes)))),
        ));

        Self {
            store,
            forward,
            node_id,
            ports_lock,
            networks_lock,
            sessions_lock: Arc::default(),
            stacks_lock: Arc::default(),
            policy_locks: Arc::default(),
            summarizer: Arc::default(),
            events,
            logs,
            move_progress: MoveProgress::default(),
            backup_progress: BackupProgress::default(),
            usage: UsageCache::default(),
            autoscaling: AutoscaleStatuses::default(),
            findings,
            controller_failures: ControllerFailures::default(),
            login_failures: watch::Sender::default(),
            alert_sender: Arc::new(|channel, message| {
                Box::pin(async move { deliver(&channel, &message).await })
            }),
            problem_starts: Arc::default(),
            node_access: None,
            refusals: Arc::default(),
            external,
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

    /// Replaces the network for the deliveries of alerts.
    #[must_use]
    pub fn with_alert_sender(self, alert_sender: AlertSender) -> Self {
        Self { alert_sender, ..self }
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
}

async fn run_checks(nodes: Arc<dyn Forwarder>) -> Vec<NodeDiagnosis> {
    nodes.diagnose(DiagnoseRequest { network: None, run_checks: true }).await
}
