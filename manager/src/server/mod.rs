//! The server of port 2377. One table lists the path, the permission and the handler of each route.
//!
//! Mutual TLS proves the caller's node (CN) and cluster (O). The role in the certificate (OU) may
//! be months old, so the replicated state decides per request whether the node is a manager.
//! `connections` limits connections per host, per node and in total. `request_limits` limits the
//! bytes and the duration of requests for all callers except managers.

mod connections;
mod dispatcher_routes;
mod logs_routes;
mod request_limits;
mod task_socket_routes;

pub use connections::{LiveTls, serve};

use crate::{ca, epochs};
use anyhow::anyhow;
use axum::{
    Extension, Router,
    extract::Request,
    middleware::Next,
    response::{IntoResponse, Response},
    routing::{MethodRouter, any, get, post},
};
use http::StatusCode;
use request_limits::{RequestLimits, buffer_body, reserve_until_sent};
use std::{io::ErrorKind, net::SocketAddr, sync::Arc};
use swarm_dispatcher::Dispatcher;
use swarm_nodes::{
    logs::Logs,
    streams::{NodeStreams, routes as stream_routes},
};
use swarm_pki::{Peer, Permission, PermissionDenied, permits};
use swarm_protocol::paths;
use swarm_raft::routes::{self as raft_routes, RaftRoutes};
use swarm_store::{
    Store, authorization,
    call::{CallError, caller, node_of},
};
use swarm_types::NodeId;
use tokio::net::TcpListener;
use tower::ServiceExt;

/// The bodies of these routes are streams of frames. Their handlers limit the frames and the number
/// of streams.
const STREAM_PATHS: [&str; 4] = [paths::SESSION, paths::TASK_SOCKET, paths::LOGS, paths::STREAM];
/// Fits an MTU of 1280 in both directions, because a path between sites may drop larger packets
/// without an error.
const SEGMENT_BYTES_MAX: u32 = 1220;

/// Binds the port. The error for an occupied port has Docker's wording, which scripts compare.
pub(crate) async fn listen(address: SocketAddr) -> anyhow::Result<TcpListener> {
    let limit_segments = |listener| {
        socket2::SockRef::from(&listener).set_tcp_mss(SEGMENT_BYTES_MAX).map(|()| listener)
    };
    TcpListener::bind(address).await.and_then(limit_segments).map_err(|error| match error.kind() {
        ErrorKind::AddrInUse => {
            anyhow!("could not listen on {address}: bind: address already in use")
        }
        _ => anyhow!("could not listen on {address}: {error}"),
    })
}

/// The modules that serve the routes.
#[derive(Clone)]
pub struct Handlers {
    pub raft: RaftRoutes,
    pub ca: ca::Authority,
    pub dispatcher: Dispatcher,
    pub logs: Logs,
    pub streams: NodeStreams,
    /// The Docker API, for requests that other managers forward.
    pub api: Router,
    /// Serves the service accounts.
    pub port: swarm_api::Port,
    pub store: Store,
    /// The O that a caller's certificate must have.
    pub cluster_id: String,
    pub node_id: NodeId,
}

struct Route {
    path: &'static str,
    permission: Permission,
    handler: MethodRouter,
}

fn table(handlers: &Handlers) -> Vec<Route> {
    let raft = handlers.raft.clone();
    let ca = handlers.ca.clone();
    let dispatcher = handlers.dispatcher.clone();
    let route = |path, permission, handler| Route { path, permission, handler };

    vec![
        route(paths::CA_ROOT, Permission::Anyone, get(ca::root).with_state(ca.clone())),
        route(paths::CA_ISSUE, Permission::Anyone, post(ca::issue).with_state(ca.clone())),
        route(paths::CA_RENEW, Permission::Node, post(ca::renew).with_state(ca.clone())),
        route(
            paths::CA_RENEW_EXPIRED,
            Permission::Anyone,
            post(ca::renew_expired).with_state(ca.clone()),
        ),
        route(paths::CA_RECORD, Permission::ManagerOnly, post(ca::record).with_state(ca)),
        route(
            paths::EPOCH_ANNOUNCE,
            Permission::ManagerCertificate,
            post(epochs::receive_announcement).with_state(handlers.store.clone()),
        ),
        route(
            paths::SESSION,
            Permission::Node,
            post(dispatcher_routes::session).with_state(dispatcher.clone()),
        ),
        route(
            paths::NETWORKS_FIND,
            Permission::Node,
            post(dispatcher_routes::find_network).with_state(dispatcher.clone()),
        ),
        route(
            paths::NETWORKS_ATTACH,
            Permission::Node,
            post(dispatcher_routes::attach).with_state(dispatcher.clone()),
        ),
        route(
            paths::NETWORKS_DETACH,
            Permission::Node,
            post(dispatcher_routes::detach).with_state(dispatcher.clone()),
        ),
        route(
            paths::CONNECTED_NODES,
            Permission::Node,
            post(dispatcher_routes::connected_nodes).with_state(dispatcher.clone()),
        ),
        route(
            paths::LOGS,
            Permission::Node,
            post(logs_routes::stream_logs).with_state(handlers.logs.clone()),
        ),
        route(
            paths::STREAM,
            Permission::Node,
            post(stream_routes::accept).with_state(handlers.streams.clone()),
        ),
        route(
            paths::TASK_SOCKET,
            Permission::Node,
            post(task_socket_routes::serve_task)
                .with_state((handlers.store.clone(), handlers.port.clone())),
        ),
        route(
            paths::IMAGES_FIND,
            Permission::Node,
            post(stream_routes::find_image).with_state(handlers.streams.clone()),
        ),
        route(
            paths::IMAGES_FETCH,
            Permission::Node,
            post(stream_routes::fetch_image).with_state(handlers.streams.clone()),
        ),
        route(
            paths::IMAGES_CREDENTIALS,
            Permission::Node,
            post(stream_routes::registry_credentials).with_state(handlers.streams.clone()),
        ),
        route(
            paths::IMAGES_NEEDED,
            Permission::Node,
            post(stream_routes::needed_images).with_state(handlers.streams.clone()),
        ),
        route(
            paths::ACCESS_RECORD,
            Permission::ManagerOnly,
            post(stream_routes::receive_record).with_state(handlers.streams.clone()),
        ),
        route(
            paths::LEAVE,
            Permission::Node,
            post(dispatcher_routes::leave).with_state(dispatcher.clone()),
        ),
        route(
            paths::DISPATCH_LEADER_MESSAGE,
            Permission::ManagerOnly,
            post(dispatcher_routes::leader_message).with_state(dispatcher.clone()),
        ),
        route(
            paths::DISPATCH_HAS_LEADER,
            Permission::ManagerOnly,
            post(dispatcher_routes::has_leader).with_state(dispatcher.clone()),
        ),
        route(
            paths::DISPATCH_DIAGNOSE,
            Permission::ManagerOnly,
            post(dispatcher_routes::diagnose).with_state(dispatcher.clone()),
        ),
        route(
            paths::DISPATCH_ENDPOINTS_REMOVED,
            Permission::ManagerOnly,
            post(dispatcher_routes::endpoints_removed).with_state(dispatcher.clone()),
        ),
        route(
            paths::DISPATCH_STREAM,
            Permission::ManagerOnly,
            post(dispatcher_routes::relay_stream_call).with_state(dispatcher.clone()),
        ),
        route(
            paths::DISPATCH_FIND_IMAGE,
            Permission::ManagerOnly,
            post(dispatcher_routes::find_image).with_state(dispatcher.clone()),
        ),
        route(
            paths::DISPATCH_USAGE,
            Permission::ManagerOnly,
            post(dispatcher_routes::usage).with_state(dispatcher.clone()),
        ),
        route(
            paths::DISPATCH_LOGS,
            Permission::ManagerOnly,
            post(dispatcher_routes::relay_log_subscription).with_state(dispatcher),
        ),
        route(
            paths::RAFT_APPEND,
            Permission::ManagerCertificate,
            post(raft_routes::append).with_state(raft.clone()),
        ),
        route(
            paths::RAFT_VOTE,
            Permission::ManagerCertificate,
            post(raft_routes::vote).with_state(raft.clone()),
        ),
        route(
            paths::RAFT_SNAPSHOT,
            Permission::ManagerOnly,
            post(raft_routes::snapshot).with_state(raft.clone()),
        ),
        route(
            paths::RAFT_READ_INDEX,
            Permission::ManagerCertificate,
            post(raft_routes::read_index).with_state(raft.clone()),
        ),
        route(
            paths::RAFT_STATUS,
            Permission::ManagerOnly,
            post(raft_routes::status).with_state(raft.clone()),
        ),
        route(
            paths::RAFT_IS_MEMBER,
            Permission::ManagerCertificate,
            post(raft_routes::is_member).with_state(raft.clone()),
        ),
        route(
            paths::RAFT_MEMBER_REMOVED,
            Permission::ManagerOnly,
            post(raft_routes::member_removed).with_state(raft.clone()),
        ),
        route(
            paths::RAFT_ANNOUNCE,
            Permission::ManagerOnly,
            post(raft_routes::announce).with_state(raft.clone()),
        ),
        route(
            paths::RAFT_JOIN,
            Permission::ManagerCertificate,
            post(raft_routes::join).with_state(raft.clone()),
        ),
        route(
            paths::RAFT_LEAVE,
            Permission::ManagerCertificate,
            post(raft_routes::leave).with_state(raft),
        ),
    ]
}

/// Returns the path and permission of each route, for tests. The forward prefix stands for all
/// paths below it.
#[must_use]
pub fn route_permissions(handlers: &Handlers) -> Vec<(&'static str, Permission)> {
    let routes = table(handlers).into_iter().map(|r| (r.path, r.permission));
    routes.chain([(paths::FORWARD_PREFIX, Permission::ManagerOnly)]).collect()
}

/// Requests must carry the [`Peer`] and [`PeerAddr`](swarm_store::call::PeerAddr) extensions.
pub fn router(handlers: &Handlers) -> Router {
    let admission = Arc::new(Admission {
        store: handlers.store.clone(),
        cluster_id: handlers.cluster_id.clone(),
        limits: RequestLimits::new(),
    });
    let admit = |permission| {
        let admission = Arc::clone(&admission);
        axum::middleware::from_fn(
            move |Extension(peer): Extension<Peer>, request: Request, next: Next| {
                Arc::clone(&admission).admit(permission, peer, request, next)
            },
        )
    };

    let mut router = Router::new();
    for Route { path, permission, handler } in table(handlers) {
        router = router.route(path, handler.layer(admit(permission)));
    }

    // A nested router would respond with 404 before the permission check.
    let api = handlers.api.clone();
    let forwarded = any(move |request: Request| forwarded(api.clone(), request));
    router.route(
        &format!("{}/{{*path}}", paths::FORWARD_PREFIX),
        forwarded.layer(admit(Permission::ManagerOnly)),
    )
}

/// Passes a forwarded request to the API under its original path.
async fn forwarded(api: Router, mut request: Request) -> Response {
    let path = request.uri().path_and_query().map_or("/", |p| p.as_str());
    match path.strip_prefix(paths::FORWARD_PREFIX).unwrap_or(path).parse() {
        Ok(uri) => *request.uri_mut() = uri,
        Err(error) => {
            return CallError::new(StatusCode::BAD_REQUEST, format!("bad path: {error}"))
                .into_response();
        }
    }

    request.extensions_mut().insert(swarm_api::ForwardedMarker);
    api.oneshot(request).await.into_response()
}

/// Decides which requests reach their handlers.
struct Admission {
    store: Store,
    cluster_id: String,
    limits: RequestLimits,
}

impl Admission {
    async fn admit(
        self: Arc<Self>,
        permission: Permission,
        peer: Peer,
        mut request: Request,
        next: Next,
    ) -> Result<Response, CallError> {
        let check = |permission| {
            permits(permission, &peer, &self.cluster_id, |identity| {
                authorization::role_in_state(&self.store, identity)
            })
        };

        // A manager may call every route.
        if check(Permission::ManagerOnly).is_ok() {
            // Only Raft must trust a certificate that is newer than the local state, because its
            // messages deliver that state.
            let is_raft = request.uri().path().starts_with(paths::RAFT_PREFIX);
            if permission == Permission::ManagerOnly && !is_raft {
                self.require_recorded_manager(node_of(caller(&peer)?)?).await?;
            }
            return Ok(next.run(request).await);
        }

        let mut reservation =
            peer.identity().map(|identity| self.limits.reserve(&identity.node_id)).transpose()?;
        let response = async {
            check(permission)?;
            if !STREAM_PATHS.contains(&request.uri().path()) {
                buffer_body(request.body_mut(), reservation.as_mut()).await?;
            }
            Ok::<_, CallError>(next.run(request).await)
        };

        Ok(response.await.into_response().map(|body| reserve_until_sent(body, reservation)))
    }

    async fn require_recorded_manager(&self, node_id: NodeId) -> Result<(), CallError> {
        match authorization::is_recorded_manager(&self.store, node_id).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(PermissionDenied::Demoted { node_id: node_id.to_string() }.into()),
            Err(error) => Err(CallError::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string())),
        }
    }
}
