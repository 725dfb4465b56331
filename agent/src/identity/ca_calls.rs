//! The calls of the cluster port that are about certificates.

use bytes::Bytes;
use http::Method;
use std::{net::SocketAddr, sync::Arc};
use swarm_pki::{LiveIdentity, RootBundle};
use swarm_protocol::{IssueRequest, IssueResponse, RenewRequest, RenewResponse, paths};
use swarm_rpc::{ConnectOptions, Connection, RpcError};
use swarm_types::NodeId;

/// The root bundle that `addr` presents, over a connection that proves nothing: not to be used before its digest was
/// compared. Nothing but the question is sent.
///
/// # Errors
/// [`RpcError`].
pub async fn fetch_roots(addr: &str) -> Result<Bytes, RpcError> {
    let mut connection =
        Connection::open(addr, swarm_pki::client_config_unverified().into(), swarm_pki::ca_server_name(), ConnectOptions::AGENT).await?;
    connection.call_empty(Method::GET, paths::CA_ROOT).await
}

/// Asks for a first certificate; also gives this host's address on the way to the manager.
///
/// # Errors
/// [`RpcError`].
pub async fn issue(addr: &str, roots: &RootBundle, request: &IssueRequest) -> Result<(IssueResponse, SocketAddr), RpcError> {
    let mut connection =
        Connection::open(addr, swarm_pki::client_config_ca(roots).into(), swarm_pki::ca_server_name(), ConnectOptions::AGENT).await?;
    let issued = connection.call_json(paths::CA_ISSUE, request).await?;
    Ok((issued, connection.local_addr()))
}

/// Asks for a new certificate in exchange for the current one.
///
/// # Errors
/// [`RpcError`].
pub async fn renew(addr: &str, identity: Arc<LiveIdentity>, roots: &RootBundle, csr: String) -> Result<RenewResponse, RpcError> {
    let mut connection =
        Connection::open(addr, swarm_pki::client_config(identity, roots).into(), swarm_pki::ca_server_name(), ConnectOptions::AGENT)
            .await?;
    connection.call_json(paths::CA_RENEW, &RenewRequest { csr }).await
}

/// Tells a manager that this node leaves.
///
/// # Errors
/// [`RpcError`].
pub async fn leave(addr: &str, identity: Arc<LiveIdentity>, roots: &RootBundle) -> Result<(), RpcError> {
    let mut connection =
        Connection::open(addr, swarm_pki::client_config(identity, roots).into(), swarm_pki::manager_server_name(), ConnectOptions::AGENT)
            .await?;
    connection.call_empty(Method::POST, paths::LEAVE).await.map(|_| ())
}

/// Asks to be taken out of the group of managers. Only the manager that leads can do it.
///
/// # Errors
/// [`RpcError`].
pub async fn leave_group(addr: &str, identity: Arc<LiveIdentity>, roots: &RootBundle, own: NodeId) -> Result<(), RpcError> {
    let mut connection =
        Connection::open(addr, swarm_pki::client_config(identity, roots).into(), swarm_pki::manager_server_name(), ConnectOptions::AGENT)
            .await?;
    connection.call_msgpack(paths::RAFT_LEAVE, &own).await
}
