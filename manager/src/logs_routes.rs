//! The handler on port 2377 to which nodes stream their logs.

use crate::{
    logs::Logs,
    server::{CallError, caller, node_of},
};
use axum::{
    Extension,
    body::Body,
    extract::{Query, State as Held},
    response::Response,
};
use http::StatusCode;
use std::time::SystemTime;
use swarm_pki::Peer;
use swarm_protocol::LogQuery;

/// Responds with 404 if the subscription has ended.
pub async fn arrive(
    Held(logs): Held<Logs>,
    Extension(peer): Extension<Peer>,
    Query(LogQuery { reading }): Query<LogQuery>,
    body: Body,
) -> Result<Response, CallError> {
    let identity = caller(&peer)?;
    let valid_for = identity.not_after.duration_since(SystemTime::now()).unwrap_or_default();
    let taken = logs.accept_connection(node_of(identity)?, reading, valid_for, body).await;
    taken.ok_or_else(|| CallError::new(StatusCode::NOT_FOUND, "nobody reads these logs any more"))
}
