//! The Docker-compatible API of this host.
//!
//! Membership requests go to the node loop, cluster requests to the local manager, and all others to dockerd. For networks, events and
//! `/info` the gateway merges the responses of both backends. On a manager, `remote` passes requests for the containers of other nodes on.
//!
//! Invariants:
//! - Forwarded bodies and upgraded connections are streamed. The gateway buffers only the bodies that it decodes, up to a limit.
//! - Each request to dockerd uses a new connection. A connection to the manager is reused only after a complete response.
//! - Every response has the headers that Docker clients evaluate.

mod backing;
mod body;
mod cluster;
mod cluster_create;
mod cluster_networks;
mod cluster_volumes;
mod container_call;
mod container_filter;
mod container_needs;
mod container_networks;
mod container_order;
mod container_placement;
mod containers;
mod doctor;
mod engine;
mod engine_swarm;
mod events;
mod filters;
mod image_names;
mod image_pinning;
mod info;
pub mod listen;
mod local;
mod manager_client;
mod merge;
mod merged_events;
mod networks;
mod node_client;
mod node_networks;
mod proxy;
mod prune;
mod remote;
mod reply;
mod request_reader;
mod rewrite;
pub mod route;
mod status;
mod survey;
mod target;
mod task_containers;
mod task_start;
mod tls;
pub mod version;
mod volume_placeholder;
mod volumes_from;

pub use engine::{Engine, EngineInfo};
pub use listen::{BindError, Listener};
pub use tls::{ServerTlsError, server_tls};

use crate::error_chain::chain;
use crate::{
    backend::BackendError,
    doctor::Doctor,
    executor::docker::TaskFiles,
    images::Images,
    membership::{ManagerView, Membership},
    network::Networks,
};
use container_call::{ContainerCall, split_exec_path};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use manager_client::ManagerClient;
use node_client::NodeClient;
use reply::{Body, relay};
use route::{Route, route};
use status::ApiError;
use std::{
    path::PathBuf,
    sync::{Arc, atomic::AtomicBool},
};
use swarm_protocol::{ManagerPhase, headers};
use target::{BackendUri, Target};
use tokio_util::task::TaskTracker;
use version::NEWEST;

#[derive(Clone)]
pub struct Gateway {
    engine: Arc<Engine>,
    membership: Arc<dyn Membership>,
    manager: ManagerClient,
    nodes: NodeClient,
    scope: Scope,
    /// Names the client of the connection in events.
    client: Arc<str>,
    networks: Option<Networks>,
    doctor: Option<Arc<Doctor>>,
    images: Option<Images>,
    task_files: Option<TaskFiles>,
    /// The cluster socket places one container at a time, so that each placement sees the ones before it.
    placement_lock: Arc<tokio::sync::Mutex<Option<LastSurvey>>>,
    creation_times: container_order::CreationTimes,
    /// Whether the last network query found the cluster without a leader.
    is_leaderless: Arc<AtomicBool>,
    /// Upgraded connections, which outlive their requests.
    upgrades: TaskTracker,
}

/// The end of the last survey for a placement, and the nodes that were silent in it.
type LastSurvey = (tokio::time::Instant, Vec<swarm_types::NodeId>);

/// The containers that the clients of a connection reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Those of this host and, by name, those of other nodes.
    Host,
    /// Those of all nodes.
    Cluster,
    /// The client is the agent of a manager. It reaches only the containers of this host, with the requests of remote access.
    NodeStream,
}

impl Gateway {
    /// Requires a tokio runtime.
    #[must_use]
    pub fn new(engine: Arc<Engine>, membership: Arc<dyn Membership>, manager_socket: PathBuf) -> Self {
        let manager = ManagerClient::new(manager_socket);
        let nodes = NodeClient::new(manager.endpoint().clone());
        Self {
            engine,
            membership,
            manager,
            nodes,
            scope: Scope::Host,
            client: Arc::default(),
            networks: None,
            doctor: None,
            images: None,
            task_files: None,
            placement_lock: Arc::default(),
            creation_times: container_order::CreationTimes::default(),
            is_leaderless: Arc::default(),
            upgrades: TaskTracker::new(),
        }
    }

    /// Lets standalone containers attach to cluster networks.
    #[must_use]
    pub fn with_networks(self, networks: Networks) -> Self {
        Self { networks: Some(networks), ..self }
    }

    /// Returns the gateway of the cluster socket.
    pub(crate) fn for_cluster(&self) -> Self {
        Self { scope: Scope::Cluster, ..self.clone() }
    }

    pub(crate) fn with_doctor(self, doctor: Arc<Doctor>) -> Self {
        Self { doctor: Some(doctor), ..self }
    }

    pub(crate) fn with_task_files(self, task_files: Option<TaskFiles>) -> Self {
        Self { task_files, ..self }
    }

    pub(crate) fn with_images(self, images: Images) -> Self {
        Self { images: Some(images), ..self }
    }

    pub(crate) async fn handle(&self, request: Request<Incoming>) -> Response<Body> {
        let (method, uri) = (request.method().clone(), request.uri().clone());
        let mut response = match self.dispatch(request).await {
            Ok(response) => response,
            Err(failure) => {
                tracing::debug!(%method, path = uri.path(), status = failure.status.as_u16(), error = failure.message, "a request failed");
                reply::error(failure.status, &failure.message)
            }
        };
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            self.engine.last_info().add_default_headers(response.headers_mut());
        }
        response
    }

    async fn dispatch(&self, request: Request<Incoming>) -> Result<Response<Body>, ApiError> {
        let target = match Target::of(&request, version::OLDEST) {
            Ok(target) => target,
            // Only these requests wait for a probe, so that cluster requests work while the engine hangs.
            Err(_) => {
                let engine = Box::pin(self.engine.info()).await.unwrap_or_else(|_| self.engine.last_info());
                Target::of(&request, engine.oldest.min(version::OLDEST))?
            }
        };
        // The future of all other routes is large, and hyper moves it several times for each request.
        if self.scope == Scope::Host && route(request.method(), &target.path) == Route::Manager {
            return self.forward_to_manager(request, &target).await;
        }
        Box::pin(self.serve_in_scope(request, target)).await
    }

    async fn serve_in_scope(&self, request: Request<Incoming>, target: Target) -> Result<Response<Body>, ApiError> {
        let call =
            ContainerCall::of(request.method(), &target.path).filter(|call| self.scope != Scope::Host || !call.is_for_cluster_socket);
        let names_container = call.is_some() || split_exec_path(&target.path).is_some();
        match (self.scope, names_container) {
            (Scope::Cluster, _) => self.serve_on_cluster(request, &target, names_container).await,
            (Scope::Host, true) => self.serve_on_any_node(request, &target).await,
            (Scope::Host, false) => self.serve_on_this_node(request, &target).await,
            (Scope::NodeStream, true) => self.unless_engine_hangs(Box::pin(self.serve_on_this_node(request, &target))).await,
            (Scope::NodeStream, false) => self.unless_engine_hangs(Box::pin(self.serve_for_cluster(request, &target))).await,
        }
    }

    async fn serve_on_this_node(&self, request: Request<Incoming>, target: &Target) -> Result<Response<Body>, ApiError> {
        match route(request.method(), &target.path) {
            Route::Ping => Ok(self.ping(request.method() == Method::HEAD).await),
            Route::Info => self.info(request, target).await,
            Route::Events => self.events(request, target).await,
            Route::Networks => self.networks(&target.at("/networks").with_query(&target.query)).await,
            Route::Network => self.network(request, target).await,
            Route::NetworkCreate => self.create_network(body::read(request.into_body()).await?, target).await,
            Route::NetworksPrune => self.prune_networks(target).await,
            Route::NetworkConnect => self.connect_container(request, target).await,
            Route::NetworkDisconnect => self.disconnect_container(request, target).await,
            Route::ContainerCreate => self.create_container(request, target).await,
            Route::ContainerStart => self.start_container(request, target).await,
            Route::Containers => self.list_containers(target).await.map(relay),
            Route::Container => self.inspect_container(target).await.map(relay),
            Route::Commit => self.commit_container(request, target).await,
            Route::DiskUsage => self.disk_usage(target).await.map(relay),
            Route::Doctor => self.doctor(&target.query).await,
            Route::Init => self.init(request).await,
            Route::Join => self.join(request).await,
            Route::Restore => self.restore(request, &target.query).await,
            Route::Reconnect => self.reconnect(request).await,
            Route::Leave => self.leave(&target.query).await,
            Route::Unlock => self.unlock(request).await,
            Route::Distribution => self.distribution(request, target).await,
            Route::ServiceUpdate => self.update_service(request, target).await,
            Route::Manager => self.forward_to_manager(request, target).await,
            Route::NotFound => Err(ApiError::new(StatusCode::NOT_FOUND, "page not found")),
            Route::Engine => self.forward_to_engine(request, target).await,
        }
    }

    async fn forward_to_manager(&self, mut request: Request<Incoming>, target: &Target) -> Result<Response<Body>, ApiError> {
        let view = self.membership.view();
        if matches!(view.manager, ManagerView::None | ManagerView::Locked) {
            return Err(status::no_manager(&view));
        }
        if view.manager == ManagerView::NotReady && !Box::pin(self.is_manager_ready_now()).await {
            return Err(status::no_manager(&view));
        }
        let version = target.version.unwrap_or(NEWEST).to_string();
        let version = HeaderValue::try_from(version).expect("digits and a dot are a header value");
        manager_client::retain_manager_headers(request.headers_mut());
        request.headers_mut().insert(headers::API_VERSION, version);
        let uri = target.manager_uri()?;
        let forwarded = proxy::forward_pooled(&self.manager, request, uri, &self.upgrades).await;
        let mut response = forwarded.map_err(|error| self.manager_failure(&error))?;
        engine::remove_server_headers(response.headers_mut());
        Ok(response)
    }

    fn manager_failure(&self, error: &BackendError) -> ApiError {
        tracing::warn!(error = %chain(error), "the local manager does not respond");
        match error {
            BackendError::Connect { .. } => status::no_manager(&self.membership.view()),
            _ => {
                ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, format!("the manager of this node did not complete the request: {error}"))
            }
        }
    }

    /// Queries the manager directly, because the view lags behind a manager that has just become ready.
    async fn is_manager_ready_now(&self) -> bool {
        let status = self.membership.manager_status().await;
        status.is_some_and(|status| status.state == ManagerPhase::Ready)
    }

    async fn forward_to_engine(&self, request: Request<Incoming>, target: &Target) -> Result<Response<Body>, ApiError> {
        let uri = self.engine_uri(target).await?;
        let response = proxy::forward(self.engine.endpoint(), request, uri, &self.upgrades).await;
        let response = response.map_err(|error| self.engine_failure(&error))?;
        self.engine.detect_replacement(response.headers());
        Ok(response)
    }

    /// Clamps the version prefix to the engine's range.
    async fn engine_uri(&self, target: &Target) -> Result<BackendUri, ApiError> {
        let prefix = match target.version {
            None => String::new(),
            Some(requested) => {
                let info = self.engine.info().await.map_err(|error| self.engine_failure(&error))?;
                format!("/v{}", version::clamp(requested, info.oldest, info.newest))
            }
        };
        target.engine_uri(&prefix)
    }

    fn engine_failure(&self, error: &BackendError) -> ApiError {
        tracing::warn!(error = %chain(error), "the engine does not respond");
        let endpoint = self.engine.endpoint();
        match error {
            BackendError::Connect { .. } => ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                format!("Cannot connect to the Docker daemon at {endpoint}. Is the docker daemon running?"),
            ),
            _ => ApiError::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                format!("the Docker daemon at {endpoint} did not complete the request: {error}"),
            ),
        }
    }
}
