//! Signs node certificates, with the root key in the state or through an external CA.

use http::StatusCode;
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};
use swarm_admission::ca::{
    external::{self, ExternalCaClient},
    renewal_window::RenewalWindow,
};
use swarm_pki::{NodeSubject, RootCa, SignError};
use swarm_protocol::ErrorCode;
use swarm_raft::check_clock_for_signing;
use swarm_state::{Cluster, Node, State};
use swarm_store::{Store, authorization::state_index, call::CallError, peer::Peers};
use swarm_types::{NodeId, Role, Timestamp};

/// The state shared by the CA's handlers.
#[derive(Clone)]
pub struct Authority {
    pub store: Store,
    pub peers: Arc<Peers>,
    pub raft_id: u64,
    pub renewal_window: RenewalWindow,
}

impl Authority {
    #[must_use]
    pub fn new(store: Store, peers: Arc<Peers>, raft_id: u64) -> Self {
        Self { store, peers, raft_id, renewal_window: RenewalWindow::default() }
    }

    /// Fails if the other managers contradict this manager's clock.
    pub(super) async fn check_clock(&self) -> Result<(), CallError> {
        let checked = check_clock_for_signing(
            &self.store,
            &self.peers,
            self.raft_id,
            validity(&self.store.state()),
        )
        .await;
        checked.map_err(|fault| {
            CallError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                format!("the manager signs no certificate, and reports: {fault}"),
            )
        })
    }
}

/// Returns a node's PEM chain. An external CA signs if one is configured for the issuing root.
/// Otherwise this manager signs.
pub async fn issue_certificate(
    peers: &Arc<Peers>,
    state: &State,
    csr: &str,
    node_id: NodeId,
    role: Role,
    now: SystemTime,
) -> Result<String, CallError> {
    let cluster = state.cluster().ok_or_else(no_cluster)?;
    let current = &cluster.api.tls_info.trust_root;
    let root = cluster.root_rotation.as_ref().map_or(current, |pending| &pending.root);
    let external_cas =
        external::cas_for_root(&cluster.api.spec.ca_config.external_cas, root, current);
    if external_cas.is_empty() {
        return sign(state, csr, node_id, role, now);
    }

    let cluster_id = cluster.id().to_string();
    let subject = NodeSubject {
        node_id: node_id.as_str(),
        role: pki_role(role),
        cluster_id: &cluster_id,
        issued_from: Some(state_index(state)),
    };

    let signed =
        ExternalCaClient::new(Arc::clone(peers)).sign(&external_cas, root, csr, subject).await;
    let chain = signed
        .map_err(|error| CallError::new(StatusCode::SERVICE_UNAVAILABLE, crate::chain(&error)))?;
    Ok(format!("{}\n{}", chain.trim_end(), cross_signed_chain(cluster, now)))
}

/// Like [`issue_certificate`], for a manager without a valid certificate. The root key comes first,
/// because an external CA may require a client certificate.
pub(crate) async fn issue_with_root_key_first(
    peers: &Arc<Peers>,
    state: &State,
    csr: &str,
    node_id: NodeId,
    role: Role,
) -> Result<String, CallError> {
    let now = SystemTime::now();
    match sign(state, csr, node_id, role, now) {
        Ok(chain) => Ok(chain),
        Err(_) => issue_certificate(peers, state, csr, node_id, role, now).await,
    }
}

pub(super) fn require_node<'a>(
    state: &'a State,
    node_id: &str,
) -> Result<&'a Arc<Node>, CallError> {
    let node = NodeId::parse(node_id).ok().and_then(|id| state.node(id));
    node.ok_or_else(|| {
        let text = format!(
            "rpc error: code = NotFound desc = node {node_id} not found when attempting to renew \
             certificate"
        );
        CallError {
            code: Some(ErrorCode::NodeRemoved),
            ..CallError::new(StatusCode::FORBIDDEN, text)
        }
    })
}

/// Returns the digest of the key in a request, or 400.
pub(super) fn requested_key(csr: &str) -> Result<String, CallError> {
    swarm_pki::csr_key_digest(csr)
        .map_err(|error| CallError::new(StatusCode::BAD_REQUEST, crate::chain(&error)))
}

/// Returns the cross-signed certificates to append to a chain: that of a running rotation, and
/// those of earlier rotations while a node may still trust only an old root.
fn cross_signed_chain(cluster: &Cluster, now: SystemTime) -> String {
    let now = Timestamp::from_system(now);
    let former = cluster
        .former_roots
        .iter()
        .rev()
        .filter(|former| now < former.until)
        .map(|former| former.cross_signed.as_str());
    let all =
        cluster.root_rotation.iter().map(|pending| pending.cross_signed.as_str()).chain(former);

    // An external CA may omit the final newline.
    all.flat_map(|pem| [pem.trim_end(), "\n"]).collect()
}

/// Signs with the root key in the state. During a rotation, this is the new root's key.
pub fn sign(
    state: &State,
    csr: &str,
    node_id: NodeId,
    role: Role,
    now: SystemTime,
) -> Result<String, CallError> {
    let cluster = state.cluster().ok_or_else(no_cluster)?;
    let internal = |e: &dyn std::error::Error| {
        CallError::new(StatusCode::INTERNAL_SERVER_ERROR, crate::chain(e))
    };

    let (root, key) = match &cluster.root_rotation {
        Some(rotation) => (&rotation.root, &rotation.key),
        None => (&cluster.api.tls_info.trust_root, &cluster.ca_key),
    };
    if key.is_empty() {
        let text = "the key of the root certificate is not in the cluster, and no external CA for \
                    it is configured";
        return Err(CallError::new(StatusCode::SERVICE_UNAVAILABLE, text));
    }

    let ca = RootCa::from_pem(root, key).map_err(|e| internal(&e))?;
    let cluster_id = cluster.id().to_string();
    let subject = NodeSubject {
        node_id: node_id.as_str(),
        role: pki_role(role),
        cluster_id: &cluster_id,
        issued_from: Some(state_index(state)),
    };

    let signed = ca
        .sign_csr(csr, subject, validity(state), now)
        .map(|certificate| certificate + &cross_signed_chain(cluster, now));
    signed.map_err(|error: SignError| {
        let status = if error.is_bad_request() {
            StatusCode::BAD_REQUEST
        } else {
            StatusCode::INTERNAL_SERVER_ERROR
        };
        CallError::new(status, crate::chain(&error))
    })
}

/// Returns the validity period of node certificates.
#[must_use]
pub fn validity(state: &State) -> Duration {
    let configured = state.cluster().map_or(0, |c| c.api.spec.ca_config.node_cert_expiry);
    swarm_pki::node_validity(Duration::from_nanos(u64::try_from(configured).unwrap_or(0)))
}

#[must_use]
pub fn pki_role(role: Role) -> swarm_pki::Role {
    match role {
        Role::Worker => swarm_pki::Role::Worker,
        Role::Manager => swarm_pki::Role::Manager,
    }
}

pub(super) fn no_cluster() -> CallError {
    CallError::new(StatusCode::SERVICE_UNAVAILABLE, "this manager has no cluster state yet")
}
