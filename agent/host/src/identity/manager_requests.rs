//! The requests on port 2377 with which a node joins, renews its certificate and leaves.

use bytes::Bytes;
use http::StatusCode;
use std::sync::Arc;
use swarm_pki::{LiveIdentity, NodeIdentity, RootBundle};
use swarm_protocol::{
    IssueRequest, IssueResponse, RenewExpiredRequest, RenewRequest, RenewResponse, calls,
    history::HistoryMarks,
};
use swarm_rpc::{ConnectOptions, Connection, RpcError};
use swarm_types::NodeId;

/// Fetches the root bundle over an unverified connection, and sends no secret. The caller must
/// verify the digest of the result.
pub async fn fetch_roots(addr: &str) -> Result<Bytes, RpcError> {
    let mut connection = Connection::open(
        addr,
        swarm_pki::client_config_unverified().into(),
        swarm_pki::ca_server_name(),
        ConnectOptions::AGENT,
    )
    .await?;
    connection.call::<calls::GetRootCertificates>(&()).await
}

/// Verifies that a manager of this cluster responds at `addr`.
pub async fn probe(addr: &str, roots: &RootBundle) -> Result<(), RpcError> {
    identify(addr, roots).await.map(drop)
}

/// Like [`probe`], and returns the identity in the manager's certificate.
pub async fn identify(addr: &str, roots: &RootBundle) -> Result<Option<NodeIdentity>, RpcError> {
    let tls = swarm_pki::client_config_ca(roots).into();
    let connection: Connection =
        Connection::open(addr, tls, swarm_pki::manager_server_name(), ConnectOptions::AGENT)
            .await?;
    Ok(connection.peer_identity())
}

pub(super) fn manager_id(connection: &Connection) -> Option<NodeId> {
    NodeId::parse(&connection.peer_identity()?.node_id).ok()
}

/// Whether the manager is older than [`Release::OLDEST_PEER`](swarm_types::Release::OLDEST_PEER).
/// No manager tells its version to a host without a certificate, but such a one lacks this call.
pub(super) async fn is_outdated(addr: &str, roots: &RootBundle) -> Result<bool, RpcError> {
    let mut connection = connect_anonymously(addr, roots).await?;

    match connection.call::<calls::CheckHistory>(&HistoryMarks::default()).await {
        Ok(()) => Ok(false),
        Err(RpcError::Status { status, .. }) if status == StatusCode::NOT_FOUND => Ok(true),
        Err(error) => Err(error),
    }
}

/// Requests the first certificate. Also returns the connection.
pub async fn issue(
    addr: &str,
    roots: &RootBundle,
    request: &IssueRequest,
) -> Result<(IssueResponse, Connection), RpcError> {
    let mut connection = connect_anonymously(addr, roots).await?;
    let issued = connection.call::<calls::IssueCertificate>(request).await?;
    Ok((issued, connection))
}

async fn connect_anonymously(addr: &str, roots: &RootBundle) -> Result<Connection, RpcError> {
    let tls = swarm_pki::client_config_ca(roots).into();
    Connection::open(addr, tls, swarm_pki::ca_server_name(), ConnectOptions::AGENT).await
}

/// Fails if the history of the manager lacks what this node has seen. It precedes each request to a
/// manager that has not accepted the session.
pub async fn check_history(
    connection: &mut Connection,
    history: &HistoryMarks,
) -> Result<(), RpcError> {
    if history.by_raft_id.is_empty() {
        return Ok(());
    }

    connection.call::<calls::CheckHistory>(history).await
}

/// Connects for [`check_history`] alone. The certificate lets the doctor of a copy name this node.
pub(crate) async fn verify_history(
    addr: &str,
    identity: Arc<LiveIdentity>,
    roots: &RootBundle,
    history: &HistoryMarks,
) -> Result<(), RpcError> {
    check_history(&mut connect(addr, identity, roots).await?, history).await
}

pub async fn renew(
    addr: &str,
    identity: Arc<LiveIdentity>,
    roots: &RootBundle,
    history: &HistoryMarks,
    csr: String,
) -> Result<RenewResponse, RpcError> {
    let mut connection = Connection::open(
        addr,
        swarm_pki::client_config(identity, roots).into(),
        swarm_pki::ca_server_name(),
        ConnectOptions::AGENT,
    )
    .await?;
    check_history(&mut connection, history).await?;
    connection.call::<calls::RenewCertificate>(&RenewRequest { csr }).await
}

/// Presents no certificate, because TLS would reject the expired one.
pub(super) async fn renew_expired(
    addr: &str,
    roots: &RootBundle,
    history: &HistoryMarks,
    request: &RenewExpiredRequest,
) -> Result<RenewResponse, RpcError> {
    let tls = swarm_pki::client_config_ca(roots).into();
    let mut connection =
        Connection::open(addr, tls, swarm_pki::ca_server_name(), ConnectOptions::AGENT).await?;
    check_history(&mut connection, history).await?;
    connection.call::<calls::RenewExpiredCertificate>(request).await
}

/// Connects to a manager with this node's certificate.
pub async fn connect(
    addr: &str,
    identity: Arc<LiveIdentity>,
    roots: &RootBundle,
) -> Result<Connection, RpcError> {
    Connection::open(
        addr,
        swarm_pki::client_config(identity, roots).into(),
        swarm_pki::manager_server_name(),
        ConnectOptions::AGENT,
    )
    .await
}

/// Notifies a manager that this node leaves the cluster.
pub async fn leave(
    addr: &str,
    identity: Arc<LiveIdentity>,
    roots: &RootBundle,
) -> Result<(), RpcError> {
    connect(addr, identity, roots).await?.call::<calls::LeaveCluster>(&()).await
}

/// Requests the removal of this node from the Raft membership. Only the leader accepts the request.
pub async fn leave_raft(
    addr: &str,
    identity: Arc<LiveIdentity>,
    roots: &RootBundle,
    node_id: NodeId,
) -> Result<(), RpcError> {
    connect(addr, identity, roots).await?.call::<calls::LeaveRaft>(&node_id).await
}
