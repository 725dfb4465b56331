//! The server of port 2377. One table lists the call, the permission and the handler of each route.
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
    handler::Handler,
    middleware::Next,
    response::{IntoResponse, Response},
    routing::{MethodRouter, any, post},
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
use swarm_protocol::{Call, calls, paths};
use swarm_raft::{
    AppendEntries, RequestVote,
    routes::{self as raft_routes, RaftRoutes},
};
use swarm_store::{
    Store, authorization,
    call::{CallError, caller, node_of},
    call_handler::{CallHandler, bind},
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
    use Permission::{Anyone, ManagerCertificate, ManagerOnly, Node};
    let Handlers { raft, ca, dispatcher, logs, streams, port, store, .. } = handlers;

    vec![
        call(calls::GetRootCertificates, Anyone, ca::root, ca),
        call(calls::RenewCertificate, Node, ca::renew, ca),
        call(calls::RenewExpiredCertificate, Anyone, ca::renew_expired, ca),
        call(calls::RecordCertificate, ManagerOnly, ca::record, ca),
        call(calls::AnnounceEpoch, ManagerCertificate, epochs::receive_announcement, store),
        call(calls::CheckHistory, Anyone, dispatcher_routes::check_history, dispatcher),
        call(calls::ReadHistory, ManagerOnly, dispatcher_routes::read_history, dispatcher),
        call(calls::FindNetwork, Node, dispatcher_routes::find_network, dispatcher),
        call(calls::AttachContainer, Node, dispatcher_routes::attach, dispatcher),
        call(calls::DetachContainers, Node, dispatcher_routes::detach, dispatcher),
        call(calls::SelectConnectedNodes, Node, dispatcher_routes::connected_nodes, dispatcher),
        call(calls::FindImage, Node, stream_routes::find_image, streams),
        call(calls::GetRegistryCredentials, Node, stream_routes::registry_credentials, streams),
        call(calls::ListRegistryCredentials, Node, stream_routes::all_credentials, streams),
        call(calls::SelectNeededImages, Node, stream_routes::needed_images, streams),
        call(calls::ShareAccessRecord, ManagerOnly, stream_routes::receive_record, streams),
        call(calls::ProbeBackupTarget, ManagerOnly, stream_routes::probe_backup_target, streams),
        call(calls::LeaveCluster, Node, dispatcher_routes::leave, dispatcher),
        call(calls::ReportToLeader, ManagerOnly, dispatcher_routes::leader_message, dispatcher),
        call(calls::HasLeader, ManagerOnly, dispatcher_routes::has_leader, dispatcher),
        call(calls::RelayQuestion, ManagerOnly, dispatcher_routes::ask, dispatcher),
        call(calls::RelayDiagnose, ManagerOnly, dispatcher_routes::diagnose, dispatcher),
        call(
            calls::ConfirmEndpointsRemoved,
            ManagerOnly,
            dispatcher_routes::endpoints_removed,
            dispatcher,
        ),
        call(calls::RelayStreamCall, ManagerOnly, dispatcher_routes::relay_stream_call, dispatcher),
        call(calls::RelayImageSearch, ManagerOnly, dispatcher_routes::find_image, dispatcher),
        call(calls::RelayUsage, ManagerOnly, dispatcher_routes::usage, dispatcher),
        call(
            calls::RelayLogSubscription,
            ManagerOnly,
            dispatcher_routes::relay_log_subscription,
            dispatcher,
        ),
        call(AppendEntries, ManagerCertificate, raft_routes::append, raft),
        call(RequestVote, ManagerCertificate, raft_routes::vote, raft),
        call(calls::GetReadIndex, ManagerCertificate, raft_routes::read_index, raft),
        call(calls::GetMemberStatus, ManagerOnly, raft_routes::status, raft),
        call(calls::IsMember, ManagerCertificate, raft_routes::is_member, raft),
        call(calls::NotifyRemovedMember, ManagerOnly, raft_routes::member_removed, raft),
        call(calls::AnnounceAddress, ManagerOnly, raft_routes::announce, raft),
        call(calls::JoinRaft, ManagerCertificate, raft_routes::join, raft),
        call(
            calls::LeaveRaft,
            ManagerCertificate,
            dispatcher_routes::leave_raft,
            &(dispatcher.clone(), raft.clone()),
        ),
        // A follower passes both bodies on unread, so that it drops no field of a newer release.
        raw(calls::IssueCertificate::PATH, Anyone, ca::issue, ca),
        // At least one body is a stream.
        raw(paths::SESSION, Node, dispatcher_routes::session, dispatcher),
        raw(paths::LOGS, Node, logs_routes::stream_logs, logs),
        raw(paths::STREAM, Node, stream_routes::accept, streams),
        raw(
            paths::TASK_SOCKET,
            Node,
            task_socket_routes::serve_task,
            &(store.clone(), port.clone()),
        ),
        raw(paths::IMAGES_FETCH, Node, stream_routes::fetch_image, streams),
        raw(paths::RAFT_SNAPSHOT, ManagerOnly, raft_routes::snapshot, raft),
    ]
}

/// Compiles only if the handler has the request and the response of the call.
fn call<C: Call, T: 'static, Arguments, S: Clone + Send + Sync + 'static>(
    call: C,
    permission: Permission,
    handler: impl Handler<T, S> + CallHandler<C, Arguments>,
    state: &S,
) -> Route {
    Route { path: C::PATH, permission, handler: bind(call, handler).with_state(state.clone()) }
}

/// A `POST` whose handler reads and writes the bytes itself.
fn raw<T: 'static, S: Clone + Send + Sync + 'static>(
    path: &'static str,
    permission: Permission,
    handler: impl Handler<T, S>,
    state: &S,
) -> Route {
    Route { path, permission, handler: post(handler).with_state(state.clone()) }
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
