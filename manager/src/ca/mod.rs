//! The cluster's certificate authority.
//!
//! The root key is part of the replicated state, so any manager can sign (`signing.rs`). Only the leader admits a node, because that stores
//! a node object (`admit.rs`). A renewal writes only if its certificate outlasts all earlier ones (`certificate_expiry.rs`). The state also
//! decides what a certificate permits (`authorization.rs`).

mod admit;
mod authorization;
pub mod external;
mod lasting;
pub mod rotation;

pub use admit::{AdmitError, admit, first_node};
pub(crate) use authorization::{is_recorded_manager, role_in_state};
pub use external::External;
pub use lasting::given;

use authorization::state_index;

use crate::{
    peer::Peers,
    raft::check_clock_for_signing,
    server::{CallError, PeerAddr},
    store::{Leadership, ProposeError, Store},
};
use axum::{Extension, Json, body::Body, extract::State as Held, response::IntoResponse, response::Response};
use http::{Request, StatusCode, header};
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};
use swarm_pki::{NodeSubject, Peer, RootCa, SignError};
use swarm_protocol::{ErrorCode, IssueRequest, NO_LEADER, RenewRequest, RenewResponse, paths};
use swarm_state::{Cluster, Node, State};
use swarm_types::{NodeId, Role, Timestamp, limits::NODE_MESSAGE_BYTES_MAX};

/// A request holds only a CSR and a token.
const REQUEST_BYTES_MAX: usize = 64 << 10;

/// The state shared by the CA's handlers.
#[derive(Clone)]
pub struct Authority {
    pub store: Store,
    pub peers: Arc<Peers>,
    pub raft_id: u64,
}

/// Returns the root certificates to a joining node, or 503 while there is no cluster.
pub async fn root(Held(held): Held<Authority>) -> Result<Response, CallError> {
    let state = held.store.state();
    let cluster = state.cluster().ok_or_else(no_cluster)?;
    Ok(([(header::CONTENT_TYPE, "application/x-pem-file")], cluster.api.tls_info.trust_root.clone()).into_response())
}

/// Admits a node. A follower forwards the request to the leader.
///
/// Responds with 400 for an invalid token or CSR, and with 503 without a leader.
pub async fn issue(Held(held): Held<Authority>, Extension(PeerAddr(from)): Extension<PeerAddr>, request: Request<Body>) -> Response {
    match held.issue(from.ip(), request).await {
        Ok(response) => response,
        Err(error) => error.into_response(),
    }
}

/// Renews the caller's certificate.
///
/// # Errors
/// 403 for a removed node; 400 for a bad request; 503 while the state cannot be read.
pub async fn renew(
    Held(held): Held<Authority>,
    Extension(peer): Extension<Peer>,
    Json(request): Json<RenewRequest>,
) -> Result<Json<RenewResponse>, CallError> {
    let identity = peer.identity().ok_or_else(|| CallError::new(StatusCode::FORBIDDEN, "a certificate is needed"))?;
    held.renew(&identity.node_id, &request.csr).await.map(Json)
}

fn known<'a>(state: &'a State, node_id: &str) -> Result<&'a Arc<Node>, CallError> {
    let node = NodeId::parse(node_id).ok().and_then(|id| state.node(id));
    node.ok_or_else(|| {
        let text = format!("rpc error: code = NotFound desc = node {node_id} not found when attempting to renew certificate");
        CallError { code: Some(ErrorCode::NodeRemoved), ..CallError::new(StatusCode::FORBIDDEN, text) }
    })
}

impl Authority {
    /// Issues a new certificate to an authenticated node. The local agent also calls this through the private socket, when its certificate
    /// expired while the cluster was off.
    pub(crate) async fn renew(&self, node_id: &str, csr: &str) -> Result<RenewResponse, CallError> {
        let state = self.newest().await?;
        let node = known(&state, node_id)?;
        self.check_clock().await?;
        let now = SystemTime::now();
        let certificate = certify(&self.peers, &state, csr, node.id(), node.role, now).await?;
        let cluster = state.cluster().ok_or_else(no_cluster)?;
        let until = lasting::end_of(&certificate, &state, Timestamp::from_system(now));
        if until > cluster.certificates_until {
            self.count_with(until).await?;
            // A node that was removed before the bound was raised would leave the deny list too early.
            known(&self.newest().await?, node_id)?;
        }
        Ok(RenewResponse { role: node.role, certificate, root_ca: cluster.api.tls_info.trust_root.clone() })
    }

    async fn check_clock(&self) -> Result<(), CallError> {
        let checked = check_clock_for_signing(&self.store, &self.peers, self.raft_id, validity(&self.store.state())).await;
        checked.map_err(|fault| {
            CallError::new(StatusCode::SERVICE_UNAVAILABLE, format!("the manager signs no certificate, and reports: {fault}"))
        })
    }

    async fn newest(&self) -> Result<State, CallError> {
        self.store.linearizable().await.map_err(|e| CallError::new(StatusCode::SERVICE_UNAVAILABLE, e.to_string()))
    }

    async fn issue(&self, from: std::net::IpAddr, request: Request<Body>) -> Result<Response, CallError> {
        let body = axum::body::to_bytes(request.into_body(), REQUEST_BYTES_MAX).await;
        let body = body.map_err(|e| CallError::new(StatusCode::PAYLOAD_TOO_LARGE, e.to_string()))?;
        let leadership = self.store.leadership().borrow().clone();
        match leadership {
            Leadership::Own { .. } => {
                let parsed: IssueRequest =
                    serde_json::from_slice(&body).map_err(|e| CallError::new(StatusCode::BAD_REQUEST, e.to_string()))?;
                let issued = admit(self, parsed, from).await?;
                Ok(Json(issued).into_response())
            }
            Leadership::Other(leader) => {
                let request = Request::post(paths::CA_ISSUE).header(header::CONTENT_TYPE, "application/json").body(Body::from(body));
                let request = request.map_err(|e| CallError::new(StatusCode::INTERNAL_SERVER_ERROR, e.to_string()))?;
                let answer = self.peers.send(&leader.addr, request).await;
                let answer = answer.map_err(|e| CallError::new(StatusCode::SERVICE_UNAVAILABLE, crate::chain(&e)))?;
                // Not streamed: a caller that does not read would block the connection to the leader, which all calls share.
                let (head, body) = answer.into_parts();
                let body = axum::body::to_bytes(body, NODE_MESSAGE_BYTES_MAX).await;
                Ok((head, body.map_err(|e| CallError::new(StatusCode::SERVICE_UNAVAILABLE, crate::chain(&e)))?).into_response())
            }
            Leadership::None => Err(CallError::new(StatusCode::SERVICE_UNAVAILABLE, NO_LEADER)),
        }
    }
}

/// Returns a node's PEM chain. An external CA signs if one is configured for the issuing root. Otherwise this manager signs.
pub async fn certify(
    peers: &Arc<Peers>,
    state: &State,
    csr: &str,
    node_id: NodeId,
    role: Role,
    now: SystemTime,
) -> Result<String, CallError> {
    let cluster = state.cluster().ok_or_else(no_cluster)?;
    let present = &cluster.api.tls_info.trust_root;
    let root = cluster.root_rotation.as_ref().map_or(present, |coming| &coming.root);
    let outside = external::of_root(&cluster.api.spec.ca_config.external_cas, root, present);
    if outside.is_empty() {
        return sign(state, csr, node_id, role, now);
    }
    let cluster_id = cluster.id().to_string();
    let subject =
        NodeSubject { node_id: node_id.as_str(), role: pki_role(role), cluster_id: &cluster_id, issued_from: Some(state_index(state)) };
    let signed = External::new(Arc::clone(peers)).sign(&outside, root, csr, subject).await;
    let chain = signed.map_err(|error| CallError::new(StatusCode::SERVICE_UNAVAILABLE, crate::chain(&error)))?;
    Ok(format!("{}\n{}", chain.trim_end(), vouchers(cluster, now)))
}

/// Returns the cross-signed certificates to append to a chain: that of a running rotation, and those of earlier rotations while a node may
/// still trust only an old root.
fn vouchers(cluster: &Cluster, now: SystemTime) -> String {
    let now = Timestamp::from_system(now);
    let former = cluster.former_roots.iter().rev().filter(|former| now < former.until).map(|former| former.cross_signed.as_str());
    let all = cluster.root_rotation.iter().map(|coming| coming.cross_signed.as_str()).chain(former);
    // An external CA may omit the final newline.
    all.flat_map(|pem| [pem.trim_end(), "\n"]).collect()
}

/// Signs with the root key in the state. During a rotation, this is the new root's key.
pub fn sign(state: &State, csr: &str, node_id: NodeId, role: Role, now: SystemTime) -> Result<String, CallError> {
    let cluster = state.cluster().ok_or_else(no_cluster)?;
    let internal = |e: &dyn std::error::Error| CallError::new(StatusCode::INTERNAL_SERVER_ERROR, crate::chain(e));
    let (root, key) = match &cluster.root_rotation {
        Some(rotation) => (&rotation.root, &rotation.key),
        None => (&cluster.api.tls_info.trust_root, &cluster.ca_key),
    };
    if key.is_empty() {
        let text = "the key of the root certificate is not in the cluster, and no external CA for it is configured";
        return Err(CallError::new(StatusCode::SERVICE_UNAVAILABLE, text));
    }
    let ca = RootCa::from_pem(root, key).map_err(|e| internal(&e))?;
    let cluster_id = cluster.id().to_string();
    let subject =
        NodeSubject { node_id: node_id.as_str(), role: pki_role(role), cluster_id: &cluster_id, issued_from: Some(state_index(state)) };
    let signed = ca.sign_csr(csr, subject, validity(state), now).map(|certificate| certificate + &vouchers(cluster, now));
    signed.map_err(|error: SignError| {
        let status = if error.is_bad_request() { StatusCode::BAD_REQUEST } else { StatusCode::INTERNAL_SERVER_ERROR };
        CallError::new(status, crate::chain(&error))
    })
}

/// Returns the validity period of node certificates.
#[must_use]
pub fn validity(state: &State) -> Duration {
    let wish = state.cluster().map_or(0, |c| c.api.spec.ca_config.node_cert_expiry);
    swarm_pki::node_validity(Duration::from_nanos(u64::try_from(wish).unwrap_or(0)))
}

#[must_use]
pub fn pki_role(role: Role) -> swarm_pki::Role {
    match role {
        Role::Worker => swarm_pki::Role::Worker,
        Role::Manager => swarm_pki::Role::Manager,
    }
}

fn no_cluster() -> CallError {
    CallError::new(StatusCode::SERVICE_UNAVAILABLE, "this manager has no cluster state yet")
}

impl From<AdmitError> for CallError {
    fn from(error: AdmitError) -> Self {
        match error {
            AdmitError::Token => Self::new(StatusCode::BAD_REQUEST, error.to_string()),
            AdmitError::Sign(error) => error,
            AdmitError::NoCluster => no_cluster(),
            AdmitError::Record(ProposeError::NotLeader(leader)) => {
                Self { status: StatusCode::MISDIRECTED_REQUEST, message: NO_LEADER.into(), leader: leader.map(|l| l.addr), code: None }
            }
            AdmitError::Record(error) => Self::new(StatusCode::SERVICE_UNAVAILABLE, crate::chain(&error)),
        }
    }
}
