//! The manager's private Unix socket, and the routes on it with which the local agent controls the
//! manager process.

use crate::ca::Authority;
use axum::{Json, Router, extract::State};
use http::StatusCode;
use hyper::server::conn::http1;
use hyper_util::{rt::TokioIo, service::TowerToHyperService};
use std::{fs, io, os::unix::fs::PermissionsExt, path::Path, sync::Arc};
use swarm_admission::ineffective;
use swarm_dispatcher::{Dispatcher, epoch_choice};
use swarm_pki::{CertStore, LiveIdentity};
use swarm_protocol::{
    ManagerAddresses, ManagerPhase, ManagerStatus, RenewRequest, RenewResponse, calls,
};
use swarm_raft::{MembershipError, RaftNode};
use swarm_store::{Leadership, call::CallError, call_handler::CallRouter as _, epochs};
use swarm_types::{ClusterId, Finding, NodeId, RemoteManager, limits};
use tokio::{
    net::UnixListener,
    sync::{Notify, watch},
};

/// The [`ManagerPhase`] of an unlocked manager, with its reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Phase {
    Starting,
    Joining(String),
    Ready,
    Error(String),
}

/// The state of the handlers.
#[derive(Clone)]
pub struct Control {
    pub phase: watch::Receiver<Phase>,
    pub node_id: NodeId,
    pub cluster_id: ClusterId,
    pub raft: RaftNode,
    pub stop: Arc<Notify>,
    pub certs_changed: Arc<Notify>,
    pub certs: CertStore,
    pub identity: Arc<LiveIdentity>,
    /// The managers of older epochs that still run.
    pub older_managers_rx: watch::Receiver<Vec<Finding>>,
    /// Why the API port is not open.
    pub api_fault_rx: watch::Receiver<Option<Finding>>,
    /// Why this manager has not stored the current autolock setting.
    pub autolock_fault_rx: watch::Receiver<Option<Finding>>,
    pub authority: Authority,
    pub addresses: watch::Sender<ManagerAddresses>,
    pub dispatcher: Dispatcher,
    pub leader_client: Arc<crate::leader_client::LeaderClient>,
}

pub fn router(control: Control) -> Router {
    Router::new()
        .route_call(calls::GetManagerStatus, status)
        .route_call(calls::SetAddresses, set_addresses)
        .route_call(calls::StopManager, stop)
        .route_call(calls::PrepareRestart, prepare_restart)
        .route_call(calls::ReloadCertificates, certs_changed)
        .route_call(calls::RenewOwnCertificate, renew)
        .route_call(calls::RemoveOwnMember, leave)
        .with_state(control)
}

async fn status(State(control): State<Control>) -> Json<ManagerStatus> {
    let (phase, error) = match control.phase.borrow().clone() {
        Phase::Starting => (ManagerPhase::Starting, String::new()),
        Phase::Joining(reason) => (ManagerPhase::Joining, reason),
        Phase::Ready => (ManagerPhase::Ready, String::new()),
        Phase::Error(error) => (ManagerPhase::Error, error),
    };
    let certificate_seal = control.certs.active_wrapping_key().unwrap_or_else(|error| {
        tracing::warn!(
            error = crate::chain(&error),
            "could not read which key must wrap this node's private key"
        );
        None
    });

    let raft = &control.raft;
    let store = raft.store();
    let state = store.state();
    let peers = store.peers();
    let leadership = store.leadership().borrow().clone();
    let (nodes, managers, cluster) = swarm_api::cluster_info(&state, &peers);

    let reachable_managers =
        peers.iter().filter(|peer| peer.voter && peer.reachable != Some(false)).count() as u64;
    Json(ManagerStatus {
        state: phase,
        error,
        node_id: Some(control.node_id),
        cluster_id: Some(control.cluster_id),
        leader: leadership.is_own(),
        has_leader: leadership != Leadership::None,
        nodes,
        managers,
        reachable_managers,
        cluster,
        remote_managers: peers
            .into_iter()
            .map(|peer| RemoteManager { node_id: peer.node_id, addr: peer.addr })
            .collect(),
        warnings: raft
            .slow_disk_warning()
            .into_iter()
            .chain(raft.restart_warning())
            .chain(ineffective::swarm_warnings(&state))
            .collect(),
        findings: epochs::superseded(&state)
            .or_else(|| epoch_choice::check_newer_nodes(&state, epoch_choice::unix_time()))
            .into_iter()
            .chain(control.older_managers_rx.borrow().clone())
            .chain(control.api_fault_rx.borrow().clone())
            .chain(control.autolock_fault_rx.borrow().clone())
            .collect(),
        clock_fault: raft.clock_fault().map(|fault| fault.to_string()),
        certificate_seal,
        addresses: Some(control.addresses.borrow().clone()),
    })
}

async fn set_addresses(State(control): State<Control>, Json(new): Json<ManagerAddresses>) {
    let old = control.addresses.borrow().clone();
    let has_other_ip = old.ip.is_some_and(|ip| Some(ip) != new.ip);
    if old.advertise != new.advertise || has_other_ip {
        tracing::info!(
            from = old.advertise,
            to = new.advertise,
            ip = ?new.ip,
            "the address of this manager changed"
        );
        // Connections on the old address would fall silent, and the leader would blame the agents.
        control.authority.peers.drop_connections();
        control.dispatcher.redirect_agents("the address of this manager changed");
    }

    control.authority.peers.set_alternates(new.alternates.clone());
    control.addresses.send_replace(ManagerAddresses { listen: old.listen, ..new });
}

async fn stop(State(control): State<Control>) {
    control.stop.notify_one();
}

async fn prepare_restart(State(control): State<Control>) -> Result<(), (StatusCode, String)> {
    control.raft.prepare_restart().await.map_err(|error| (StatusCode::CONFLICT, error.to_string()))
}

async fn certs_changed(State(control): State<Control>) {
    control.certs_changed.notify_one();
}

/// Renews this node's certificate even if it has expired, as all have after a long shutdown of the
/// cluster. The route needs no authentication: a process with access to this socket can also read
/// the cluster's keys.
async fn renew(
    State(control): State<Control>,
    Json(request): Json<RenewRequest>,
) -> Result<Json<RenewResponse>, CallError> {
    control.authority.renew_own(control.identity.current().identity(), &request.csr).await.map(Json)
}

/// Removes this manager from Raft, so that it no longer counts towards the quorum. Fails for the
/// last manager.
async fn leave(State(control): State<Control>) -> Result<(), (StatusCode, String)> {
    let removal = control.leader_client.leave_raft(control.node_id).await;
    removal.map_err(|error| {
        let status = match &error {
            MembershipError::LastManager | MembershipError::LosesQuorum => StatusCode::CONFLICT,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        (status, crate::chain(&error))
    })
}

/// Binds the socket with access for the owner only. Replaces the stale socket of a killed manager.
pub fn listen(path: &Path) -> io::Result<UnixListener> {
    swarm_files::remove_if_exists(path)?;
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

/// Serves `router` until the future is dropped. `axum::serve` has a lower limit for request heads
/// than the agent's socket.
pub async fn serve(mut listener: UnixListener, router: Router) {
    let mut server = http1::Builder::new();
    server.max_buf_size(limits::REQUEST_HEAD_BYTES_MAX);
    let service = TowerToHyperService::new(router);

    loop {
        let (stream, _) = axum::serve::Listener::accept(&mut listener).await;
        let connection = server.serve_connection(TokioIo::new(stream), service.clone());
        tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::trace!(%error, "a connection to the private socket broke");
            }
        });
    }
}
