//! The dispatcher's part of port 2377.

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

/// Memory of a decoded request to attach a container. It waits for the leader even when its caller has gone.
const ATTACH_BYTES_MAX: usize = 64 << 10;

/// What the handlers hold.
#[derive(Clone)]
pub struct DispatcherRoutes {
    /// Sessions of agents.
    pub dispatcher: Dispatcher,
}

/// `POST /session`: an agent's session, frames both ways.
///
/// # Errors
/// 403 without a certificate.
pub async fn session(
    Held(held): Held<DispatcherRoutes>,
    Extension(peer): Extension<Peer>,
    Extension(PeerAddr(from)): Extension<PeerAddr>,
    body: Body,
) -> Result<Response, CallError> {
    Ok(held.dispatcher.session(caller(&peer)?.clone(), from, body).await)
}

/// `POST /leave`: a node leaves by itself; it is down from now on.
///
/// # Errors
/// 403 without a certificate.
pub async fn leave(Held(held): Held<DispatcherRoutes>, Extension(peer): Extension<Peer>) -> Result<(), CallError> {
    held.dispatcher.node_left(node_of(caller(&peer)?)?).await;
    Ok(())
}

/// `POST /dispatch/leader-message`: what another manager hands to the leader about its agents.
///
/// # Errors
/// 403 without a certificate.
pub async fn take(
    Held(held): Held<DispatcherRoutes>,
    Extension(peer): Extension<Peer>,
    Msgpack(message): Msgpack<LeaderMessage>,
) -> Result<Msgpack<LeaderResponse>, CallError> {
    let from = node_of(caller(&peer)?)?;
    Ok(Msgpack(held.dispatcher.take(from, message).await))
}

/// `POST /dispatch/has-leader`: whether this manager knows a leader. One that knows none asks before it sends agents elsewhere.
pub async fn is_led(Held(held): Held<DispatcherRoutes>, Msgpack(()): Msgpack<()>) -> Msgpack<bool> {
    Msgpack(held.dispatcher.is_led())
}

/// `POST /networks/find`: which network does somebody on the calling node mean?
///
/// # Errors
/// 403 without a certificate.
pub async fn find_network(
    Held(held): Held<DispatcherRoutes>,
    Extension(peer): Extension<Peer>,
    Msgpack(request): Msgpack<FindNetworkRequest>,
) -> Result<Msgpack<FindNetworkResponse>, CallError> {
    caller(&peer)?;
    Ok(Msgpack(held.dispatcher.find_network(&request).await))
}

/// `POST /networks/attach`: a container of the calling node is to be on a network.
///
/// # Errors
/// 403 without a certificate.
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

/// `POST /networks/detach`: containers of the calling node are on networks no more.
///
/// # Errors
/// 403 without a certificate, 503 when it is not noted yet.
pub async fn detach(
    Held(held): Held<DispatcherRoutes>,
    Extension(peer): Extension<Peer>,
    Msgpack(request): Msgpack<DetachRequest>,
) -> Result<Msgpack<()>, CallError> {
    let noted = held.dispatcher.detach(node_of(caller(&peer)?)?, request).await;
    noted.map(Msgpack).map_err(|error| CallError::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
}

/// `POST /dispatch/endpoints-removed`: answers when the nodes with sessions here know that something left the load balancing.
///
/// # Errors
/// 403 without a certificate.
pub async fn left(
    Held(held): Held<DispatcherRoutes>,
    Extension(peer): Extension<Peer>,
    Msgpack(left): Msgpack<EndpointsRemoved>,
) -> Result<Msgpack<()>, CallError> {
    caller(&peer)?;
    held.dispatcher.left(&left).await;
    Ok(Msgpack(()))
}

/// `POST /dispatch/diagnose`: what the nodes with sessions here hold of cluster networks.
///
/// # Errors
/// 403 without a certificate.
pub async fn diagnose(
    Held(held): Held<DispatcherRoutes>,
    Extension(peer): Extension<Peer>,
    Msgpack(asked): Msgpack<DiagnoseRequest>,
) -> Result<Msgpack<Vec<NodeDiagnosis>>, CallError> {
    caller(&peer)?;
    Ok(Msgpack(held.dispatcher.diagnose(asked).await))
}

/// `POST /dispatch/logs`: another manager wants nodes with sessions here to bring it logs.
///
/// # Errors
/// 403 without a certificate.
pub async fn call_for_logs(
    Held(held): Held<DispatcherRoutes>,
    Extension(peer): Extension<Peer>,
    Msgpack(LogSubscriptionRelay { nodes, subscription: call }): Msgpack<LogSubscriptionRelay>,
) -> Result<Msgpack<()>, CallError> {
    caller(&peer)?;
    // Those without a session here are called by whoever has one.
    let _ = held.dispatcher.call_for_logs(&nodes, &call);
    Ok(Msgpack(()))
}
