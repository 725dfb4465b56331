//! Sends requests to the gateways of other nodes, through the local manager.

use crate::http::{
    proxy,
    reply::Body,
    status::ApiError,
    target::{BackendUri, Target},
};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use serde_json::Value;
use std::{
    collections::{BTreeMap, VecDeque},
    io,
    sync::{Arc, Mutex},
    time::Duration,
};
use swarm_backend::{BackendError, BufferedResponse, ByteStream, Endpoint};
use swarm_host::{
    manager_socket::{self, ManagerCallError},
    membership::Membership,
    streams::manager_dialer::chunk_body,
};
use swarm_protocol::{
    Call, Caller, calls,
    node_stream::{AccessRecord, ContainerLocation},
    paths,
};
use swarm_rpc::{
    exec_stream::BrokenExecs,
    node_stream::{QUEUED_CHUNKS_MAX, node_stream},
};
use swarm_types::{NodeId, error_chain::chain};
use tokio::{sync::mpsc, time::timeout};

/// The manager responds from memory.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than the manager waits for a node.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// Bounds the memory that one response of a node takes.
pub(crate) const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// The oldest is forgotten first, and is then found by a search.
const CREATED_CONTAINERS_MAX: usize = 1024;

#[derive(Clone)]
pub(crate) struct NodeClient {
    manager: Endpoint,
    membership: Arc<dyn Membership>,
    broken_execs: BrokenExecs,
    /// The containers that the cluster socket has created on other nodes. The next requests for
    /// them need no search.
    created: Arc<Mutex<VecDeque<ContainerLocation>>>,
}

impl NodeClient {
    pub(crate) fn new(manager: Endpoint, membership: Arc<dyn Membership>) -> Self {
        Self { manager, membership, broken_execs: BrokenExecs::default(), created: Arc::default() }
    }

    /// A refusal of the manager keeps its status and its message.
    pub(crate) async fn call_manager<C: Call>(
        &self,
        request: &C::Request,
    ) -> Result<C::Response, ApiError> {
        let result =
            manager_socket::call::<C>(&self.manager, request, CALL_TIMEOUT, RESPONSE_BYTES_MAX)
                .await;

        result.map_err(|error| match error {
            ManagerCallError::Refused(response) => error_of(&response),
            error => manager_failure(&error),
        })
    }

    /// Opens a stream to a node. `wait` tolerates a node between two sessions. A break of the
    /// stream fails the given `exec`.
    pub(crate) async fn open(
        &self,
        node: NodeId,
        wait: bool,
        exec: Option<String>,
    ) -> Result<Box<dyn ByteStream>, ApiError> {
        let (outgoing_tx, outgoing_rx) = mpsc::channel(QUEUED_CHUNKS_MAX);
        let request = Request::post(format!("{}?node={node}&wait={wait}", paths::INTERNAL_STREAM))
            .header(header::HOST, "localhost");
        let request = request.body(chunk_body(outgoing_rx)).expect("the parts are valid");

        let response = timeout(OPEN_TIMEOUT, swarm_backend::send(&self.manager, request))
            .await
            .map_err(|error| manager_failure(&error))?;
        let response = response.map_err(|error| manager_failure(&error))?;
        if !response.status().is_success() {
            let response =
                swarm_backend::collect(&self.manager, response, RESPONSE_BYTES_MAX).await;
            return Err(match response {
                Ok(response) => error_of(&response),
                Err(error) => manager_failure(&error),
            });
        }

        let broken_execs = self.broken_execs.clone();
        let incoming = response.into_body().into_data_stream().map_err(io::Error::other);
        Ok(node_stream(incoming, outgoing_tx, move |error| {
            tracing::warn!(%node, error = %chain(error), "the stream to a node broke");
            if let Some(id) = exec {
                broken_execs.insert(id);
            }
        }))
    }

    pub(crate) fn own_id(&self) -> Option<NodeId> {
        self.membership.view().node_id
    }

    pub(crate) fn is_this_node(&self, node: NodeId) -> bool {
        self.own_id() == Some(node)
    }

    pub(crate) async fn forward_on(
        &self,
        node: NodeId,
        stream: Box<dyn ByteStream>,
        request: Request<Incoming>,
        target: &Target,
    ) -> Result<Response<Body>, ApiError> {
        let response = proxy::forward_on(&self.manager, stream, request, node_uri(target)?).await;
        let mut response = response.map_err(|error| node_failure(node, &error))?;

        super::engine::remove_server_headers(response.headers_mut());
        // A redirect would let a compromised worker choose the next request of the client.
        response.headers_mut().remove(header::LOCATION);
        response.extensions_mut().insert(node);
        Ok(response)
    }

    /// Sends a request on the stream to `node`, and buffers the response.
    pub(crate) async fn fetch_on(
        &self,
        node: NodeId,
        stream: Box<dyn ByteStream>,
        method: Method,
        target: &Target,
        body: Bytes,
    ) -> Result<BufferedResponse, ApiError> {
        let response = self.send_on(node, stream, method, target, body).await?;
        swarm_backend::collect(&self.manager, response, RESPONSE_BYTES_MAX)
            .await
            .map_err(|error| node_failure(node, &error))
    }

    pub(crate) async fn send_on(
        &self,
        node: NodeId,
        stream: Box<dyn ByteStream>,
        method: Method,
        target: &Target,
        body: Bytes,
    ) -> Result<Response<Incoming>, ApiError> {
        let request = Request::builder()
            .method(method)
            .header(header::HOST, "docker")
            .header(header::CONTENT_TYPE, "application/json");
        let mut request = request.body(Full::new(body)).expect("the parts are valid");
        node_uri(target)?.apply(&mut request);

        swarm_backend::send_on(&self.manager, stream, request)
            .await
            .map_err(|error| node_failure(node, &error))
    }

    /// Adds an event for an operation, before the node receives it.
    pub(crate) async fn record_access(
        &self,
        caller: &Caller,
        container: &ContainerLocation,
        operation: Option<&str>,
        mut attributes: BTreeMap<String, String>,
    ) -> Result<(), ApiError> {
        let Some(operation) = operation else { return Ok(()) };

        attributes.extend([
            ("operation".to_owned(), operation.to_owned()),
            ("client".to_owned(), caller.name().to_owned()),
        ]);

        let record = AccessRecord {
            node: container.node,
            container_id: container.container_id.clone(),
            container_name: container.container_name.clone(),
            attributes,
        };
        self.call_manager::<calls::RecordAccess>(&record).await
    }

    pub(crate) fn remember_created(&self, container: ContainerLocation) {
        let mut created = self.created.lock().expect("the lock is not poisoned");
        created.truncate(CREATED_CONTAINERS_MAX - 1);
        created.push_front(container);
    }

    /// A rename makes the remembered name wrong.
    pub(crate) fn forget_created(&self, id: &str) {
        self.created
            .lock()
            .expect("the lock is not poisoned")
            .retain(|container| container.container_id != id);
    }

    pub(crate) fn created_container(&self, id: &str) -> Option<ContainerLocation> {
        self.created
            .lock()
            .expect("the lock is not poisoned")
            .iter()
            .find(|container| container.container_id == id)
            .cloned()
    }

    pub(crate) fn is_exec_broken(&self, id: &str) -> bool {
        self.broken_execs.contains(id)
    }
}

/// Converts an error response of the manager or of a node.
pub(crate) fn error_of(response: &BufferedResponse) -> ApiError {
    ApiError::new(response.status, response.error_message())
}

fn node_failure(node: NodeId, error: &BackendError) -> ApiError {
    let message = match error {
        BackendError::TooLong { bytes_max, .. } => {
            format!("the response of node {node} is longer than {bytes_max} bytes")
        }
        _ => format!("the connection to node {node} broke; the request may have taken effect"),
    };
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message)
}

fn manager_failure(error: &(dyn std::error::Error + 'static)) -> ApiError {
    ApiError::new(
        StatusCode::SERVICE_UNAVAILABLE,
        format!("the manager of this node does not respond: {}", chain(error)),
    )
}

/// Keeps the version of the client. The gateway of the node clamps it to the range of its engine.
fn node_uri(target: &Target) -> Result<BackendUri, ApiError> {
    let prefix = target.version.map(|version| format!("/v{version}")).unwrap_or_default();
    target.engine_uri(&prefix)
}

pub(crate) async fn read_json(response: Response<Body>) -> Result<Value, ApiError> {
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX)
        .collect()
        .await
        .map_err(|_| invalid_response())?;
    serde_json::from_slice(&body.to_bytes()).map_err(|_| invalid_response())
}

pub(crate) fn invalid_response() -> ApiError {
    ApiError::new(StatusCode::BAD_GATEWAY, "the response of the node is incomplete or invalid")
}
