//! Admits a joining node: checks its token, signs its certificate and stores its node object.

use super::{
    Authority, issue_certificate,
    signing::{no_cluster, requested_key},
};
use http::StatusCode;
use std::{net::IpAddr, sync::Arc, time::SystemTime};
use swarm_pki::JoinToken;
use swarm_protocol::{IssueRequest, IssueResponse};
use swarm_state::{Batch, Change, Node, Object};
use swarm_store::{ProposeError, call::CallError, epochs};
use swarm_types::{
    Actor, Availability, Labels, Node as ApiNode, NodeDescription, NodeId, NodeSpec, NodeState,
    NodeStatus, RemoteManager, Role, Timestamp, Version, causes::NodeCauses,
};

#[derive(Debug, thiserror::Error)]
pub enum AdmitError {
    #[error(
        "rpc error: code = InvalidArgument desc = A valid join token is necessary to join this \
         cluster"
    )]
    Token,
    #[error("could not sign the certificate")]
    Sign(CallError),
    #[error("there is no cluster yet")]
    NoCluster,
    #[error("{0}")]
    Superseded(String),
    #[error("could not record the node")]
    Record(#[from] ProposeError),
}

/// Runs on the leader. The node object is stored before the certificate is returned.
pub async fn admit(
    authority: &Authority,
    request: IssueRequest,
    from: IpAddr,
) -> Result<IssueResponse, AdmitError> {
    let Authority { store, peers, .. } = authority;
    let state = store.state();
    let cluster = state.cluster().ok_or(AdmitError::NoCluster)?;

    let tokens = cluster.api.join_tokens.as_ref().ok_or(AdmitError::NoCluster)?;
    let role = role_for_token(&request.token, tokens)?;
    if let Some(finding) = epochs::superseded(&state) {
        return Err(AdmitError::Superseded(epochs::describe(&finding)));
    }
    authority.check_clock().await.map_err(AdmitError::Sign)?;

    let node_id = NodeId::from_random(rand::random());
    let signed_at = SystemTime::now();
    let now = Timestamp::from_system(signed_at);
    let certificate = issue_certificate(peers, &state, &request.csr, node_id, role, signed_at)
        .await
        .map_err(AdmitError::Sign)?;

    let mut node = new_node(node_id, role, request.availability, now);
    node.api.status.addr = from.to_string();
    node.certificate_until = super::certificate_records::expiry_of(&certificate, &state, now);
    node.key_digest = Some(requested_key(&request.csr).map_err(AdmitError::Sign)?);
    let change = Change::create(Object::Node(Arc::new(node)));
    store.propose(Batch { by: Actor::Operator, guards: vec![], changes: vec![change] }).await?;

    let managers = state
        .managers()
        .filter_map(|n| n.manager_addr.clone().map(|addr| RemoteManager { node_id: n.id(), addr }))
        .collect();
    Ok(IssueResponse {
        node_id,
        cluster_id: cluster.id(),
        role,
        certificate,
        root_ca: cluster.api.tls_info.trust_root.clone(),
        managers,
    })
}

fn role_for_token(text: &str, tokens: &swarm_types::JoinTokens) -> Result<Role, AdmitError> {
    let given: JoinToken = text.parse().map_err(|_| AdmitError::Token)?;
    let matches =
        |stored: &str| stored.parse::<JoinToken>().is_ok_and(|stored| stored.matches(&given));

    // Compare both tokens, so that timing does not reveal which one matches.
    match (matches(&tokens.manager), matches(&tokens.worker)) {
        (true, _) => Ok(Role::Manager),
        (_, true) => Ok(Role::Worker),
        _ => Err(AdmitError::Token),
    }
}

/// Returns the node object of the manager that creates the cluster.
#[must_use]
pub fn first_node(
    node_id: NodeId,
    raft_id: u64,
    addr: &str,
    availability: Availability,
    now: Timestamp,
) -> Node {
    Node {
        manager_addr: Some(addr.to_owned()),
        raft_id: Some(raft_id),
        ..new_node(node_id, Role::Manager, availability, now)
    }
}

fn new_node(id: NodeId, role: Role, availability: Availability, now: Timestamp) -> Node {
    let api = ApiNode {
        id,
        version: Version::default(),
        created_at: now,
        updated_at: now,
        spec: NodeSpec { name: String::new(), labels: Labels::new(), role, availability },
        description: NodeDescription::default(),
        status: NodeStatus { state: NodeState::Unknown, ..NodeStatus::default() },
        manager_status: None,
    };

    Node {
        api,
        role,
        manager_addr: None,
        raft_id: None,
        certificate_until: Timestamp::default(),
        key_digest: None,
        state_since: now,
        causes: NodeCauses::default(),
        spec_version: Version::default(),
        data_path_index: 0,
        data_path_addr: None,
        host_addresses: Vec::new(),
        host_subnets: Vec::new(),
        epoch_claim: None,
        hosts: Default::default(),
        accepts_address_changes: false,
        drained_slots: Vec::new(),
        devices: Vec::new(),
        tunnel: None,
    }
}

impl From<AdmitError> for CallError {
    fn from(error: AdmitError) -> Self {
        match error {
            AdmitError::Token | AdmitError::Superseded(_) => {
                Self::new(StatusCode::BAD_REQUEST, error.to_string())
            }
            AdmitError::Sign(error) => error,
            AdmitError::NoCluster => no_cluster(),
            AdmitError::Record(ProposeError::NotLeader(leader)) => Self {
                status: StatusCode::MISDIRECTED_REQUEST,
                message: swarm_protocol::NO_LEADER.into(),
                leader: leader.map(|l| l.addr),
                code: None,
            },
            AdmitError::Record(error) => {
                Self::new(StatusCode::SERVICE_UNAVAILABLE, crate::chain(&error))
            }
        }
    }
}
