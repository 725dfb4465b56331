//! Port 2377: one port, mutual TLS, and one table that says who may call what. The certificate proves which node calls; the replicated
//! state says what that node is now.

mod connections;
mod host_pool;
mod request_limits;

pub(crate) use connections::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};
pub use connections::{LiveTls, serve};

use crate::{
    blocking, ca, dispatcher_routes,
    logs::Logs,
    logs_routes,
    raft::routes::{self as raft_routes, RaftRoutes},
    store::Store,
};
use axum::{
    Extension, Router,
    body::Bytes,
    extract::{FromRequest, Request},
    middleware::Next,
    response::{IntoResponse, Response},
    routing::{MethodRouter, any, get, post},
};
use http::{HeaderValue, StatusCode, header};
use request_limits::{RequestLimits, buffer_body, reserve_until_sent};
use serde::{Serialize, de::DeserializeOwned};
use std::{net::SocketAddr, sync::Arc};
use swarm_pki::{Allow, Denied, NodeIdentity, Peer, permits};
use swarm_types::{
    NodeId,
    limits::{RAFT_MESSAGE_BYTES_MAX, cut_status_text},
};
use tower::ServiceExt;

/// Names the leader's address in an answer of a manager that does not lead.
pub const LEADER_HEADER: &str = "x-swarm-leader";
/// The bodies of these routes are streams of frames. Their handlers limit the frames and the number of streams.
const STREAM_PATHS: [&str; 2] = ["/session", swarm_protocol::logs::LOGS_PATH];
/// A larger message is read on a thread of its own, so that heartbeats do not wait for it.
const READ_IN_PLACE_BYTES_MAX: usize = 128 << 10;

/// Where a connection comes from.
#[derive(Debug, Clone, Copy)]
pub struct PeerAddr(pub SocketAddr);

/// An error answer: a status, Docker's JSON with the message, and the leader where that helps.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct CallError {
    /// HTTP status.
    pub status: StatusCode,
    /// For people.
    pub message: String,
    /// Who leads, if the caller should ask there.
    pub leader: Option<String>,
}

impl CallError {
    /// Without a leader.
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), leader: None }
    }
}

impl IntoResponse for CallError {
    fn into_response(mut self) -> Response {
        // Errors quote the request.
        cut_status_text(&mut self.message);
        let mut response = (self.status, axum::Json(serde_json::json!({ "message": self.message }))).into_response();
        if let Some(leader) = self.leader.and_then(|l| HeaderValue::from_str(&l).ok()) {
            response.headers_mut().insert(LEADER_HEADER, leader);
        }
        response
    }
}

/// A MessagePack body, as request or answer.
pub struct Msgpack<T>(pub T);

impl<T: Serialize> IntoResponse for Msgpack<T> {
    fn into_response(self) -> Response {
        match rmp_serde::to_vec_named(&self.0) {
            Ok(bytes) => ([(header::CONTENT_TYPE, "application/msgpack")], bytes).into_response(),
            Err(error) => CallError::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
        }
    }
}

impl<S: Send + Sync, T: DeserializeOwned + Send + 'static> FromRequest<S> for Msgpack<T> {
    type Rejection = CallError;

    async fn from_request(request: Request, _state: &S) -> Result<Self, CallError> {
        let bad = |e: &dyn std::fmt::Display| CallError::new(StatusCode::BAD_REQUEST, e.to_string());
        let bytes: Bytes = axum::body::to_bytes(request.into_body(), RAFT_MESSAGE_BYTES_MAX).await.map_err(|e| bad(&e))?;
        let read = if bytes.len() > READ_IN_PLACE_BYTES_MAX {
            blocking::run(move || rmp_serde::from_slice(&bytes)).await.map_err(|e| bad(&e))?
        } else {
            rmp_serde::from_slice(&bytes)
        };
        read.map(Self).map_err(|e| bad(&e))
    }
}

/// The certificate of a caller.
pub(crate) fn caller(peer: &Peer) -> Result<&NodeIdentity, CallError> {
    peer.identity().ok_or_else(|| CallError::new(StatusCode::FORBIDDEN, "a certificate is needed"))
}

/// The node that a certificate is of.
pub(crate) fn node_of(identity: &NodeIdentity) -> Result<NodeId, CallError> {
    NodeId::parse(&identity.node_id).map_err(|e| CallError::new(StatusCode::FORBIDDEN, e.to_string()))
}

/// What the routes need.
#[derive(Clone)]
pub struct Rooms {
    /// Consensus.
    pub raft: RaftRoutes,
    /// The certificate authority.
    pub ca: ca::Authority,
    /// Sessions of agents.
    pub dispatcher: dispatcher_routes::DispatcherRoutes,
    /// Readings of logs that nodes bring theirs for.
    pub logs: Logs,
    /// The Docker API, for requests that other managers forward.
    pub api: Router,
    /// The replicated state.
    pub store: Store,
    /// Own cluster: O of every certificate that may call.
    pub cluster_id: String,
    /// Own node.
    pub node_id: NodeId,
}

/// One route: its path, who may call it, and what answers.
struct Route {
    path: &'static str,
    allow: Allow,
    handler: MethodRouter,
}

fn table(rooms: &Rooms) -> Vec<Route> {
    let raft = rooms.raft.clone();
    let ca = rooms.ca.clone();
    let agents = rooms.dispatcher.clone();
    let route = |path, allow, handler| Route { path, allow, handler };
    vec![
        route("/ca/root", Allow::Anyone, get(ca::root).with_state(ca.clone())),
        route("/ca/issue", Allow::Anyone, post(ca::issue).with_state(ca.clone())),
        route("/ca/renew", Allow::Node, post(ca::renew).with_state(ca.clone())),
        route("/ca/given", Allow::ManagerOnly, post(ca::given).with_state(ca)),
        route("/session", Allow::Node, post(dispatcher_routes::session).with_state(agents.clone())),
        route("/networks/find", Allow::Node, post(dispatcher_routes::find_network).with_state(agents.clone())),
        route("/networks/attach", Allow::Node, post(dispatcher_routes::attach).with_state(agents.clone())),
        route("/networks/detach", Allow::Node, post(dispatcher_routes::detach).with_state(agents.clone())),
        route(swarm_protocol::logs::LOGS_PATH, Allow::Node, post(logs_routes::arrive).with_state(rooms.logs.clone())),
        route("/leave", Allow::Node, post(dispatcher_routes::leave).with_state(agents.clone())),
        route("/dispatch/take", Allow::ManagerOnly, post(dispatcher_routes::take).with_state(agents.clone())),
        route("/dispatch/is-led", Allow::ManagerOnly, post(dispatcher_routes::is_led).with_state(agents.clone())),
        route("/dispatch/diagnose", Allow::ManagerOnly, post(dispatcher_routes::diagnose).with_state(agents.clone())),
        route("/dispatch/left", Allow::ManagerOnly, post(dispatcher_routes::left).with_state(agents.clone())),
        route("/dispatch/logs", Allow::ManagerOnly, post(dispatcher_routes::call_for_logs).with_state(agents)),
        route("/raft/append", Allow::ManagerCertificate, post(raft_routes::append).with_state(raft.clone())),
        route("/raft/vote", Allow::ManagerCertificate, post(raft_routes::vote).with_state(raft.clone())),
        route("/raft/snapshot", Allow::ManagerOnly, post(raft_routes::snapshot).with_state(raft.clone())),
        route("/raft/read-index", Allow::ManagerCertificate, post(raft_routes::read_index).with_state(raft.clone())),
        route("/raft/hello", Allow::ManagerOnly, post(raft_routes::hello).with_state(raft.clone())),
        route("/raft/is-member", Allow::ManagerCertificate, post(raft_routes::is_member).with_state(raft.clone())),
        route("/raft/taken-out", Allow::ManagerOnly, post(raft_routes::taken_out).with_state(raft.clone())),
        route("/raft/join", Allow::ManagerCertificate, post(raft_routes::join).with_state(raft.clone())),
        route("/raft/leave", Allow::ManagerCertificate, post(raft_routes::leave).with_state(raft)),
    ]
}

/// Prefix of Docker API requests that another manager forwards. For managers only, like every route not in the table.
pub const FORWARD_PREFIX: &str = "/forward";

/// Path and right of every route, for the test that walks the authority table. `/forward` stands for all paths below it.
#[must_use]
pub fn authority(rooms: &Rooms) -> Vec<(&'static str, Allow)> {
    let routes = table(rooms).into_iter().map(|r| (r.path, r.allow));
    routes.chain([(FORWARD_PREFIX, Allow::ManagerOnly)]).collect()
}

/// The whole port as one router. Requests must carry [`Peer`] and [`PeerAddr`] extensions.
pub fn router(rooms: &Rooms) -> Router {
    let admission = Arc::new(Admission { store: rooms.store.clone(), cluster_id: rooms.cluster_id.clone(), limits: RequestLimits::new() });
    let admit = |allow| {
        let admission = Arc::clone(&admission);
        axum::middleware::from_fn(move |Extension(peer): Extension<Peer>, request: Request, next: Next| {
            Arc::clone(&admission).admit(allow, peer, request, next)
        })
    };
    let mut router = Router::new();
    for Route { path, allow, handler } in table(rooms) {
        router = router.route(path, handler.layer(admit(allow)));
    }
    // A route of its own and not a nested router: the check must come before any answer, "not found" included.
    let api = rooms.api.clone();
    let forwarded = any(move |request: Request| forwarded(api.clone(), request));
    router.route(&format!("{FORWARD_PREFIX}/{{*path}}"), forwarded.layer(admit(Allow::ManagerOnly)))
}

/// Hands a request that another manager forwarded to the API, under the path its client used.
async fn forwarded(api: Router, mut request: Request) -> Response {
    let path = request.uri().path_and_query().map_or("/", |p| p.as_str());
    match path.strip_prefix(FORWARD_PREFIX).unwrap_or(path).parse() {
        Ok(uri) => *request.uri_mut() = uri,
        Err(error) => return CallError::new(StatusCode::BAD_REQUEST, format!("bad path: {error}")).into_response(),
    }
    request.extensions_mut().insert(crate::api::Forwarded);
    match api.oneshot(request).await {
        Ok(response) => response,
        Err(never) => match never {},
    }
}

/// Decides which requests reach their handlers.
struct Admission {
    store: Store,
    cluster_id: String,
    limits: RequestLimits,
}

impl Admission {
    async fn admit(self: Arc<Self>, allow: Allow, peer: Peer, mut request: Request, next: Next) -> Result<Response, CallError> {
        let check = |allow| permits(allow, &peer, &self.cluster_id, |identity| ca::role_in_state(&self.store, identity));
        // A manager may call every route.
        if check(Allow::ManagerOnly).is_ok() {
            // Only Raft has to believe a certificate that is newer than the state: its messages bring the state.
            if allow == Allow::ManagerOnly && !request.uri().path().starts_with("/raft/") {
                self.require_recorded_manager(node_of(caller(&peer)?)?).await?;
            }
            return Ok(next.run(request).await);
        }
        let mut reservation = peer.identity().map(|identity| self.limits.reserve(&identity.node_id)).transpose()?;
        let response = async {
            check(allow).map_err(|denied| CallError::new(StatusCode::FORBIDDEN, denied.to_string()))?;
            if !STREAM_PATHS.contains(&request.uri().path()) {
                buffer_body(request.body_mut(), reservation.as_mut()).await?;
            }
            Ok::<_, CallError>(next.run(request).await)
        };
        Ok(response.await.into_response().map(|body| reserve_until_sent(body, reservation)))
    }

    async fn require_recorded_manager(&self, node_id: NodeId) -> Result<(), CallError> {
        match ca::is_recorded_manager(&self.store, node_id).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(CallError::new(StatusCode::FORBIDDEN, Denied::Demoted { node_id: node_id.to_string() }.to_string())),
            Err(error) => Err(CallError::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string())),
        }
    }
}
