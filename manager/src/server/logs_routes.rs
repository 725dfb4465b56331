//! The handler on port 2377 to which nodes stream their logs.

use axum::{
    Extension,
    body::Body,
    extract::{Query, State},
    response::Response,
};
use http::StatusCode;
use std::time::SystemTime;
use swarm_nodes::logs::Logs;
use swarm_pki::Peer;
use swarm_protocol::LogSubscriptionQuery;
use swarm_store::call::{CallError, caller, node_of};

/// Responds with 404 if the subscription has ended.
pub(super) async fn stream_logs(
    State(logs): State<Logs>,
    Extension(peer): Extension<Peer>,
    Query(query): Query<LogSubscriptionQuery>,
    body: Body,
) -> Result<Response, CallError> {
    let identity = caller(&peer)?;
    let valid_for = identity.not_after.duration_since(SystemTime::now()).unwrap_or_default();

    let response = logs.accept_connection(node_of(identity)?, query, valid_for, body).await;
    response.ok_or_else(|| CallError::new(StatusCode::NOT_FOUND, "the log subscription has ended"))
}
