//! The dispatcher's handlers on port 2377. [`swarm_protocol::paths`] describes the requests, and [`crate::server`] authorizes them.

use crate::{
    dispatcher::Dispatcher,
    server::{CallError, Msgpack, PeerAddr, caller, node_of},
};
use axum::{Extension, body::Body, extract::State as Held, response::Response};
use http::StatusCode;
use swarm_pki::Peer;
use swarm_protocol::{
    AttachRequest, AttachResponse, DetachRequest, DiagnoseRequest, EndpointsRemoved, FindNetworkRequest, FindNetworkResponse,
    LeaderMessage, LeaderResponse, LogSubscriptionRelay,
};
use swarm_types::NodeDiagnosis;

/// Bounds the memory of a decoded attach request, which stays queued for the leader even after its caller disconnects.
const ATTACH_BYTES_MAX: usize = 64 << 10;

#[derive(Clone)]
pub struct DispatcherRoutes {
    pub dispatcher: Dispatcher,
}

pub async fn session(
    Held(held): Held<DispatcherRoutes>,
    Extension(peer): Extension<Peer>,
    Extension(PeerAddr(from)): Extension<PeerAddr>,
    body: Body,
) -> Result<Response, CallError> {
    Ok(held.dispatcher.session(caller(&peer)?.clone(), from, body).await)
}

/// Marks the calling node as down.
pub async fn leave(Held(held): Held<DispatcherRoutes>, Extension(peer): Extension<Peer>) -> Result<(), CallError> {
    held.dispatcher.node_left(node_of(caller(&peer)?)?).await;
    Ok(())
}

pub async fn take(
    Held(held): Held<DispatcherRoutes>,
    Extension(peer): Extension<Peer>,
    Msgpack(message): Msgpack<LeaderMessage>,
) -> Result<Msgpack<LeaderResponse>, CallError> {
    let from = node_of(caller(&peer)?)?;
    Ok(Msgpack(held.dispatcher.handle_leader_message(from, message).await))
}

pub async fn is_led(Held(held): Held<DispatcherRoutes>, Msgpack(()): Msgpack<()>) -> Msgpack<bool> {
    Msgpack(held.dispatcher.has_leader())
}

pub async fn find_network(
    Held(held): Held<DispatcherRoutes>,
    Extension(peer): Extension<Peer>,
    Msgpack(request): Msgpack<FindNetworkRequest>,
) -> Result<Msgpack<FindNetworkResponse>, CallError> {
    caller(&peer)?;
    Ok(Msgpack(held.dispatcher.find_network(&request).await))
}

pub async fn attach(
    Held(held): Held<DispatcherRoutes>,
    Extension(peer): Extension<Peer>,
    Msgpack(request): Msgpack<AttachRequest>,
) -> Result<Msgpack<AttachResponse>, CallError> {
    let node = node_of(caller(&peer)?)?;
    let texts = request.aliases.iter().chain([&request.container, &request.name, &request.network]);
    let bytes = texts.map(|text| size_of::<String>() + text.len()).sum::<usize>() + size_of_val(&*request.addresses);
    if bytes > ATTACH_BYTES_MAX {
        return Ok(Msgpack(AttachResponse::Refused(format!(
            "the names and addresses of the container take more than {ATTACH_BYTES_MAX} bytes"
        ))));
    }
    Ok(Msgpack(held.dispatcher.attach(node, request).await))
}

/// Responds with 503 if the change is not committed.
pub async fn detach(
    Held(held): Held<DispatcherRoutes>,
    Extension(peer): Extension<Peer>,
    Msgpack(request): Msgpack<DetachRequest>,
) -> Result<Msgpack<()>, CallError> {
    let noted = held.dispatcher.detach(node_of(caller(&peer)?)?, request).await;
    noted.map(Msgpack).map_err(|error| CallError::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
}

pub async fn left(
    Held(held): Held<DispatcherRoutes>,
    Extension(peer): Extension<Peer>,
    Msgpack(left): Msgpack<EndpointsRemoved>,
) -> Result<Msgpack<()>, CallError> {
    caller(&peer)?;
    held.dispatcher.wait_for_drain(&left).await;
    Ok(Msgpack(()))
}

pub async fn diagnose(
    Held(held): Held<DispatcherRoutes>,
    Extension(peer): Extension<Peer>,
    Msgpack(asked): Msgpack<DiagnoseRequest>,
) -> Result<Msgpack<Vec<NodeDiagnosis>>, CallError> {
    caller(&peer)?;
    Ok(Msgpack(held.dispatcher.diagnose(asked).await))
}

pub async fn call_for_logs(
    Held(held): Held<DispatcherRoutes>,
    Extension(peer): Extension<Peer>,
    Msgpack(LogSubscriptionRelay { nodes, subscription: call }): Msgpack<LogSubscriptionRelay>,
) -> Result<Msgpack<()>, CallError> {
    caller(&peer)?;
    // The sender also contacts the other managers, which hold the remaining sessions.
    let _ = held.dispatcher.request_logs(&nodes, &call);
    Ok(Msgpack(()))
}
