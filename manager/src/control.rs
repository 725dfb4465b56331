//! The private unix socket: the cluster's part of the Docker API for this host's agent, and what the agent asks of the
//! manager process itself.

use crate::{
    api,
    ca::Authority,
    raft::{RaftNode, membership::MembershipError},
    server::CallError,
    store::{Leadership, Store},
};
use axum::{Json, Router, extract::State as Held, routing::get, routing::post};
use http::StatusCode;
use std::{fs, io, os::unix::fs::PermissionsExt, path::Path, sync::Arc};
use swarm_pki::CertStore;
use swarm_protocol::{ManagerPhase, ManagerStatus, RenewRequest, RenewResponse, paths};
use swarm_types::{ClusterId, NodeId, RemoteManager};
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

/// What the handlers hold.
#[derive(Clone)]
pub struct Control {
    /// How far the manager is.
    pub phase: watch::Receiver<Phase>,
    /// Own node.
    pub node_id: NodeId,
    /// Own cluster.
    pub cluster_id: ClusterId,
    /// Set once consensus runs.
    pub raft: watch::Receiver<Option<RaftNode>>,
    /// Asked to stop.
    pub stop: Arc<Notify>,
    /// The certificates on disk changed.
    pub certs_changed: Arc<Notify>,
    /// The certificates.
    pub certs: CertStore,
    /// For this node's own certificate.
    pub authority: Authority,
    /// For leaving the group.
    pub leader_client: Arc<crate::leader_client::LeaderClient>,
}

/// The routes of the manager itself.
pub fn router(control: Control) -> Router {
    Router::new()
        .route(paths::INTERNAL_STATUS, get(status))
        .route(paths::INTERNAL_STOP, post(stop))
        .route(paths::INTERNAL_CERTS_CHANGED, post(certs_changed))
        .route(paths::INTERNAL_RENEW, post(renew))
        .route(paths::INTERNAL_LEAVE, post(leave))
        .with_state(control)
}

async fn status(Held(control): Held<Control>) -> Json<ManagerStatus> {
    let phase = control.phase.borrow().clone();
    let raft = control.raft.borrow().clone();
    let store = raft.as_ref().map(RaftNode::store);
    let clock_fault = raft.as_ref().and_then(|raft| raft.clock_fault()).map(|fault| fault.to_string());
    let warnings = raft.as_ref().and_then(RaftNode::slow_disk).into_iter().collect();
    Json(ManagerStatus { clock_fault, warnings, ..status_of(&control, phase, store.as_ref()) })
}

fn status_of(control: &Control, phase: Phase, store: Option<&Store>) -> ManagerStatus {
    let (state, error) = match phase {
        Phase::Starting => (ManagerPhase::Starting, String::new()),
        Phase::Joining(reason) => (ManagerPhase::Joining, reason),
        Phase::Ready => (ManagerPhase::Ready, String::new()),
        Phase::Error(error) => (ManagerPhase::Error, error),
    };
    let mut status = ManagerStatus {
        state,
        error,
        node_id: Some(control.node_id),
        cluster_id: Some(control.cluster_id),
        certificate_seal: control.certs.seal_in_force().unwrap_or_else(|error| {
            tracing::warn!(error = crate::chain(&error), "it is not known how this node's key is to be sealed");
            None
        }),
        ..ManagerStatus::default()
    };
    let Some(store) = store else { return status };
    let state = store.state();
    let peers = store.peers();
    let leadership = store.leadership().borrow().clone();
    let (nodes, managers, cluster) = api::cluster_info(&state, &peers);
    status.leader = leadership.is_own();
    status.has_leader = leadership != Leadership::None;
    status.nodes = nodes;
    status.managers = managers;
    status.reachable_managers = peers.iter().filter(|p| p.voter && p.reachable != Some(false)).count() as u64;
    status.cluster = cluster;
    status.remote_managers = peers.into_iter().map(|p| RemoteManager { node_id: p.node_id, addr: p.addr }).collect();
    status
}

async fn stop(Held(control): Held<Control>) {
    control.stop.notify_one();
}

async fn certs_changed(Held(control): Held<Control>) {
    control.certs_changed.notify_one();
}

/// A new certificate for this manager's own node. Over the network nobody takes one that has expired, which all have after a cluster
/// was off for long; whoever reaches this socket has the keys of the cluster anyway.
async fn renew(Held(control): Held<Control>, Json(request): Json<RenewRequest>) -> Result<Json<RenewResponse>, CallError> {
    control.authority.renew(control.node_id.as_str(), &request.csr).await.map(Json)
}

/// Takes this manager out of the group, so that the others are no weaker for its absence. The last one cannot leave so.
async fn leave(Held(control): Held<Control>) -> Result<(), (StatusCode, String)> {
    let left = control.leader_client.leave_group(control.node_id).await;
    left.map_err(|error| {
        let status = match &error {
            MembershipError::LastManager | MembershipError::LosesQuorum => StatusCode::CONFLICT,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        (status, crate::chain(&error))
    })
}

/// Listens on the socket, for root alone. A stale socket of a manager that was killed is replaced.
///
/// # Errors
/// When the path cannot be bound.
pub fn listen(path: &Path) -> io::Result<UnixListener> {
    match fs::remove_file(path) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}
