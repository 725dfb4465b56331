//! The dispatcher's handlers on port 2377. [`swarm_protocol::calls`] describes the requests, and
//! [`crate::server`] authorizes them.

use axum::{Extension, body::Body, extract::State, response::Response};
use http::StatusCode;
use std::collections::{BTreeMap, BTreeSet};
use swarm_dispatcher::{Dispatcher, HistoryError};
use swarm_pki::Peer;
use swarm_protocol::{
    AttachRequest, AttachResponse, DetachRequest, DiagnoseRequest, EndpointsRemoved, ErrorCode,
    FindNetworkRequest, FindNetworkResponse, LeaderMessage, LeaderResponse, LogSubscriptionRelay,
    history::{HistoryMarks, ManagerHistory},
    images::{ImageSearch, ImageSearchRequest},
    node_stream::{CallDelivery, StreamCallRelay},
    questions::{EncodedValue, QuestionRelay},
    usage::{NodeReport, UsageRequest},
};
use swarm_raft::routes::{self as raft_routes, RaftRoutes};
use swarm_store::{
    call::{CallError, Msgpack, PeerAddr, caller, node_of},
    sessions::OwnSessions as _,
};
use swarm_types::{NodeDiagnosis, NodeId};

/// Bounds the memory of a decoded attach request, which stays queued for the leader even after its
/// caller disconnects.
const ATTACH_BYTES_MAX: usize = 64 << 10;

pub(super) async fn session(
    State(dispatcher): State<Dispatcher>,
    Extension(peer): Extension<Peer>,
    Extension(PeerAddr(from)): Extension<PeerAddr>,
    body: Body,
) -> Result<Response, CallError> {
    Ok(dispatcher.session(caller(&peer)?.clone(), from, body).await)
}

pub(super) async fn check_history(
    State(dispatcher): State<Dispatcher>,
    Extension(peer): Extension<Peer>,
    Msgpack(marks): Msgpack<HistoryMarks>,
) -> Result<Msgpack<()>, CallError> {
    match dispatcher.check_history(peer.identity(), &marks).await {
        Ok(()) => Ok(Msgpack(())),
        Err(HistoryError::Incomplete(reason)) => Err(CallError {
            code: Some(ErrorCode::IncompleteHistory),
            ..CallError::new(StatusCode::CONFLICT, reason)
        }),
        Err(error @ HistoryError::Undecided) => {
            Err(CallError::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
        }
    }
}

pub(super) async fn read_history(
    State(dispatcher): State<Dispatcher>,
    Msgpack(()): Msgpack<()>,
) -> Msgpack<ManagerHistory> {
    Msgpack(dispatcher.describe_history())
}

/// Marks the calling node as down.
pub(super) async fn leave(
    State(dispatcher): State<Dispatcher>,
    Extension(peer): Extension<Peer>,
) -> Result<(), CallError> {
    dispatcher.node_left(node_of(caller(&peer)?)?).await;
    Ok(())
}

/// Removes the calling manager from Raft. Responds with 409 to a copy of its host.
pub(super) async fn leave_raft(
    State((dispatcher, raft)): State<(Dispatcher, RaftRoutes)>,
    Extension(peer): Extension<Peer>,
    Msgpack(node_id): Msgpack<NodeId>,
) -> Result<Msgpack<()>, CallError> {
    let is_for_itself = caller(&peer)?.node_id == node_id.as_str();
    if is_for_itself && dispatcher.is_leave_of_copy(node_id).await {
        return Err(CallError::new(StatusCode::CONFLICT, "the node runs on another host"));
    }

    raft_routes::leave(State(raft), Extension(peer), Msgpack(node_id)).await
}

pub(super) async fn leader_message(
    State(dispatcher): State<Dispatcher>,
    Extension(peer): Extension<Peer>,
    Msgpack(message): Msgpack<LeaderMessage>,
) -> Result<Msgpack<LeaderResponse>, CallError> {
    let from = node_of(caller(&peer)?)?;
    Ok(Msgpack(dispatcher.handle_leader_message(from, message).await))
}

pub(super) async fn has_leader(
    State(dispatcher): State<Dispatcher>,
    Msgpack(()): Msgpack<()>,
) -> Msgpack<bool> {
    Msgpack(dispatcher.has_leader())
}

pub(super) async fn find_network(
    State(dispatcher): State<Dispatcher>,
    Extension(peer): Extension<Peer>,
    Msgpack(request): Msgpack<FindNetworkRequest>,
) -> Result<Msgpack<FindNetworkResponse>, CallError> {
    caller(&peer)?;
    Ok(Msgpack(dispatcher.find_network(&request).await))
}

pub(super) async fn attach(
    State(dispatcher): State<Dispatcher>,
    Extension(peer): Extension<Peer>,
    Msgpack(request): Msgpack<AttachRequest>,
) -> Result<Msgpack<AttachResponse>, CallError> {
    let node = node_of(caller(&peer)?)?;

    let texts = request.aliases.iter().chain([&request.container, &request.name, &request.network]);
    let bytes = texts.map(|text| size_of::<String>() + text.len()).sum::<usize>()
        + size_of_val(&*request.addresses);
    if bytes > ATTACH_BYTES_MAX {
        return Ok(Msgpack(AttachResponse::Refused(format!(
            "the names and addresses of the container take more than {ATTACH_BYTES_MAX} bytes"
        ))));
    }

    Ok(Msgpack(dispatcher.attach(node, request).await))
}

/// Responds with 503 if the change is not committed.
pub(super) async fn detach(
    State(dispatcher): State<Dispatcher>,
    Extension(peer): Extension<Peer>,
    Msgpack(request): Msgpack<DetachRequest>,
) -> Result<Msgpack<()>, CallError> {
    let result = dispatcher.detach(node_of(caller(&peer)?)?, request).await;
    result
        .map(Msgpack)
        .map_err(|error| CallError::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
}

pub(super) async fn connected_nodes(
    State(dispatcher): State<Dispatcher>,
    Msgpack(nodes): Msgpack<BTreeSet<NodeId>>,
) -> Result<Msgpack<BTreeMap<NodeId, String>>, CallError> {
    dispatcher
        .connected_nodes(nodes)
        .await
        .map(Msgpack)
        .map_err(|error| CallError::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
}

pub(super) async fn endpoints_removed(
    State(dispatcher): State<Dispatcher>,
    Extension(peer): Extension<Peer>,
    Msgpack(removal): Msgpack<EndpointsRemoved>,
) -> Result<Msgpack<()>, CallError> {
    caller(&peer)?;
    dispatcher.wait_for_drain(&removal).await;
    Ok(Msgpack(()))
}

pub(super) async fn ask(
    State(dispatcher): State<Dispatcher>,
    Msgpack(relay): Msgpack<QuestionRelay>,
) -> Msgpack<BTreeMap<NodeId, EncodedValue>> {
    Msgpack(dispatcher.ask(&relay).await)
}

pub(super) async fn diagnose(
    State(dispatcher): State<Dispatcher>,
    Extension(peer): Extension<Peer>,
    Msgpack(request): Msgpack<DiagnoseRequest>,
) -> Result<Msgpack<Vec<NodeDiagnosis>>, CallError> {
    caller(&peer)?;
    Ok(Msgpack(dispatcher.diagnose(request).await))
}

pub(super) async fn relay_log_subscription(
    State(dispatcher): State<Dispatcher>,
    Extension(peer): Extension<Peer>,
    Msgpack(LogSubscriptionRelay { nodes, subscription }): Msgpack<LogSubscriptionRelay>,
) -> Result<Msgpack<()>, CallError> {
    caller(&peer)?;
    // The sender also contacts the other managers, which hold the remaining sessions.
    let _ = dispatcher.request_logs(&nodes, &subscription);
    Ok(Msgpack(()))
}

pub(super) async fn relay_stream_call(
    State(dispatcher): State<Dispatcher>,
    Msgpack(StreamCallRelay { node, call }): Msgpack<StreamCallRelay>,
) -> Msgpack<CallDelivery> {
    Msgpack(dispatcher.request_stream(node, call))
}

pub(super) async fn find_image(
    State(dispatcher): State<Dispatcher>,
    Msgpack(request): Msgpack<ImageSearchRequest>,
) -> Msgpack<ImageSearch> {
    Msgpack(dispatcher.find_image(&request).await)
}

pub(super) async fn usage(
    State(dispatcher): State<Dispatcher>,
    Msgpack(request): Msgpack<UsageRequest>,
) -> Msgpack<Vec<NodeReport>> {
    Msgpack(dispatcher.usage_reports(&request))
}
