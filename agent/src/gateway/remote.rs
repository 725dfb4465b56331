//! Passes requests for the containers of other nodes to those nodes.
//!
//! A name is resolved by this host's engine first, then by the tasks in the manager's state, then by the engines of all other nodes.
//!
//! Invariants:
//! - On the ordinary socket, a request for a container of this host never waits for the manager or for another node.
//! - A name that cannot be resolved stays "not found", so that the tools of this host work during an outage of the cluster.
//! - The manager records an operation before the node receives it.

use super::reply::parse_success;
use super::{
    Gateway, Scope, Target, body,
    container_call::{ContainerCall, remote_exec_id, split_exec_path, split_remote_exec_id},
    node_client::{RESPONSE_BYTES_MAX, error_of, node_failure},
    proxy,
    reply::{self, Body, relay},
    status::ApiError,
    target::{BackendUri, query_pairs},
};
use crate::{
    backend::{self, BackendError, BufferedResponse, ByteStream},
    membership::ManagerView,
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};
use swarm_protocol::{
    node_stream::{AccessRecord, ContainerLocation, NodeSummary},
    paths,
};
use swarm_types::NodeId;
use tokio::time::{Instant, sleep, timeout_at};

/// A search skips the nodes that have not responded by then. A mistyped name takes this long while a node is cut off.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
const PING_INTERVAL: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(15);
/// Further nodes wait. The manager limits the concurrent TLS handshakes.
pub(super) const CONCURRENT_NODES_MAX: usize = 128;
/// Short names such as `db` are also hexadecimal, and would match the id of an unrelated container in a large cluster.
const PREFIX_CHARS_MIN: usize = 4;
/// A prefix of this length is unique, so its search ends at the first match.
pub(super) const SHORT_ID_CHARS: usize = 12;

impl Gateway {
    /// Serves a request that names a container or an exec, wherever that is. The response of another node has its id as an extension.
    pub(super) async fn serve_on_any_node(&self, request: Request<Incoming>, target: &Target) -> Result<Response<Body>, ApiError> {
        if let Some((id, action)) = split_exec_path(&target.path)
            && let Some((id, node)) = split_remote_exec_id(id)
        {
            return self.forward_exec(request, target, node, id, action).await;
        }
        let is_manager = matches!(self.membership.view().manager, ManagerView::Ready | ManagerView::NotReady);
        let call = ContainerCall::of(request.method(), &target.path).filter(|_| is_manager);
        let Some(call) = call else { return self.serve_on_this_node(request, target).await };
        let container = self.find_unless_local(call.name).await.map_err(|error| match error.status {
            // `docker rm --force` takes "not found" for success, although a silent node may have the container.
            StatusCode::NOT_FOUND if request.method() == Method::DELETE => {
                ApiError::new(StatusCode::SERVICE_UNAVAILABLE, error.message.replacen("No such container:", "could not find container", 1))
            }
            _ => error,
        })?;
        // The engine words the error for an unknown name.
        let Some(container) = container else { return self.serve_on_this_node(request, target).await };
        let target = target.at(call.path_for(&container.container_id)).with_query(&target.query);
        if call.action == "rename" {
            self.nodes.forget_created(&container.container_id);
        }
        if call.action == "json" && container.task.is_some() {
            return self.inspect_task(&container, &target).await;
        }
        if self.is_this_node(container.node) {
            return self.serve_on_this_node(request, &target).await;
        }
        let stream = self.nodes.open(container.node, true, None).await?;
        if call.action == "exec" {
            return self.create_exec(stream, body::read(request.into_body()).await?, &target, &container, call).await;
        }
        let arguments = query_pairs(&target.query).into_iter().filter(|(key, _)| key == "path" || key == "signal");
        self.record_access(&container, call.operation, arguments.collect()).await?;
        self.forward_to_node(container.node, stream, request, &target).await
    }

    pub(super) fn is_this_node(&self, node: NodeId) -> bool {
        self.membership.view().node_id == Some(node)
    }

    /// Returns `None` if the name is left to this host's engine.
    pub(super) async fn find_unless_local(&self, name: &str) -> Result<Option<ContainerLocation>, ApiError> {
        let response = self.inspect_at_engine(name).await?;
        if response.status == StatusCode::NOT_FOUND {
            return self.find_container(name).await;
        }
        let is_prefix =
            || name.len() < SHORT_ID_CHARS && parse_success::<Value>(&response).unwrap_or_default()["Name"] != format!("/{name}");
        if self.scope != Scope::Cluster || !is_prefix() {
            return Ok(None);
        }
        // On the cluster socket, as on one host, a name takes precedence over an id prefix.
        match self.find_container(name).await {
            Ok(Some(other)) if other.container_name != name => {
                Err(ApiError::new(StatusCode::BAD_REQUEST, format!("{name} is the prefix of several ids")))
            }
            // The silent nodes do not count, as for a prefix on another node.
            Err(error) if error.status == StatusCode::NOT_FOUND => Ok(None),
            found => found,
        }
    }

    /// Fails a request of another node if the engine hangs. No time limit fits all requests, because a prune may take minutes.
    pub(super) async fn unless_engine_hangs<T>(&self, response: impl Future<Output = Result<T, ApiError>>) -> Result<T, ApiError> {
        let hangs = async {
            loop {
                sleep(PING_INTERVAL).await;
                let ping = backend::fetch(self.engine.endpoint(), Method::GET, "/_ping", PING_TIMEOUT, RESPONSE_BYTES_MAX).await;
                if let Err(BackendError::Timeout { .. }) = ping {
                    return ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "the node's Docker daemon does not respond");
                }
            }
        };
        tokio::select! {
            response = response => response,
            error = hangs => Err(error),
        }
    }

    async fn find_container(&self, name: &str) -> Result<Option<ContainerLocation>, ApiError> {
        if let Some(container) = self.nodes.created_container(name) {
            return Ok(Some(container));
        }
        let nodes = match self.nodes.call_manager(paths::INTERNAL_TASK_CONTAINER, &name).await {
            Ok(None) => self.nodes.call_manager(paths::INTERNAL_NODES, &()).await,
            Ok(container) => return Ok(container),
            Err(error) => Err(error),
        };
        match nodes {
            Ok(nodes) => self.search_nodes(nodes, name).await,
            Err(error) if error.status == StatusCode::SERVICE_UNAVAILABLE => Err(not_found(name, &error.message)),
            // Remote access is off, or the manager is of a release without it.
            Err(error) if matches!(error.status, StatusCode::FORBIDDEN | StatusCode::NOT_FOUND) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Asks the engines of the other nodes. As on one host, a name takes precedence over an id prefix.
    async fn search_nodes(&self, mut nodes: Vec<NodeSummary>, name: &str) -> Result<Option<ContainerLocation>, ApiError> {
        nodes.retain(|node| !self.is_this_node(node.id));
        let (target, deadline) = (&Target::unversioned(format!("/containers/{name}/json")), Instant::now() + SEARCH_TIMEOUT);
        let inspect = |node: NodeSummary| async move {
            let inspection =
                async { self.fetch_on(node.id, self.nodes.open(node.id, false, None).await?, Method::GET, target, Bytes::new()).await };
            (timeout_at(deadline, inspection).await, node)
        };
        let mut responses = stream::iter(nodes).map(inspect).buffer_unordered(CONCURRENT_NODES_MAX);
        let (mut named, mut prefixed, mut skipped) = (Vec::new(), Vec::new(), Vec::new());
        while let Some((response, node)) = responses.next().await {
            let response = match response {
                Ok(Ok(response)) if response.status != StatusCode::SERVICE_UNAVAILABLE => response,
                // The manager's error names the node.
                Ok(Err(error)) => {
                    skipped.push(error.message);
                    continue;
                }
                _ => {
                    skipped.push(format!("node {} does not respond", node.hostname));
                    continue;
                }
            };
            let inspection: Value = parse_success(&response).unwrap_or_default();
            let id = inspection["Id"].as_str().unwrap_or_default().to_owned();
            let container_name = inspection["Name"].as_str().unwrap_or_default().trim_start_matches('/').to_owned();
            let container = ContainerLocation { node: node.id, container_id: id, container_name, task: None };
            if name.len() >= SHORT_ID_CHARS && container.container_id.starts_with(name) {
                return Ok(Some(container));
            } else if container.container_name == name {
                named.push((node, container));
            } else if response.status != StatusCode::NOT_FOUND && name.len() >= PREFIX_CHARS_MIN {
                // The engine fails if the prefix is ambiguous on its node.
                if !response.status.is_success() {
                    return Err(error_of(&response));
                }
                prefixed.push((node, container));
            }
        }
        match &if named.is_empty() { prefixed } else { named }[..] {
            [] if skipped.is_empty() => Ok(None),
            [] => Err(not_found(name, &format!("{} of the nodes could not be searched: {}", skipped.len(), skipped[0]))),
            [(_, container)] => Ok(Some(container.clone())),
            several => {
                let several: Vec<_> = several.iter().map(|(node, one)| format!("{:.12} on {}", one.container_id, node.hostname)).collect();
                Err(ApiError::new(StatusCode::BAD_REQUEST, format!("{name} is ambiguous; use one of these ids: {}", several.join(", "))))
            }
        }
    }

    /// `docker exec TASK_ID` and `docker inspect TASK_ID` send the same request, and the second expects the task. The response therefore
    /// has the fields of both objects. After a 404 the client inspects the task alone.
    async fn inspect_task(&self, container: &ContainerLocation, target: &Target) -> Result<Response<Body>, ApiError> {
        let response = match self.is_this_node(container.node) {
            true => self.inspect_container(target).await,
            false => match self.nodes.open(container.node, false, None).await {
                Ok(stream) => self.fetch_on(container.node, stream, Method::GET, target, Bytes::new()).await,
                Err(error) => Err(error),
            },
        };
        let response = response.map_err(|error| not_found(&container.container_id, &error.message))?;
        let (Some(Value::Object(mut fields)), Value::Object(task)) = (parse_success(&response), json!(container.task)) else {
            return Err(not_found(&container.container_id, &error_of(&response).message));
        };
        // Go ignores the case of names, so `Id` would replace the `ID` of the task.
        let id = fields.remove("Id").unwrap_or_default();
        fields.extend(task);
        let text = format!("{{\"Id\":{id},{}", &Value::Object(fields).to_string()[1..]);
        let mut response = relay(BufferedResponse { body: text.into(), ..response });
        response.extensions_mut().insert(container.node);
        Ok(response)
    }

    async fn create_exec(
        &self,
        stream: Box<dyn ByteStream>,
        config: Bytes,
        target: &Target,
        container: &ContainerLocation,
        call: ContainerCall<'_>,
    ) -> Result<Response<Body>, ApiError> {
        // The node receives the parsed form, so that a duplicate key cannot hide the command from the events.
        let config: Value = body::decode(&config)?;
        let fields = config.as_object().into_iter().flatten().filter(|(key, _)| key.eq_ignore_ascii_case("cmd"));
        let command: Vec<_> = fields.flat_map(|(_, words)| words.as_array().into_iter().flatten()).filter_map(Value::as_str).collect();
        self.record_access(container, call.operation, [("command".to_owned(), command.join(" "))].into()).await?;
        let response = self.fetch_on(container.node, stream, Method::POST, target, config.to_string().into()).await?;
        Ok(match parse_success::<Value>(&response).as_ref().and_then(|created| created["Id"].as_str()) {
            Some(id) => reply::json(response.status, &json!({"Id": remote_exec_id(id, container.node)})),
            None => relay(response),
        })
    }

    async fn forward_exec(
        &self,
        request: Request<Incoming>,
        target: &Target,
        node: NodeId,
        id: &str,
        action: &str,
    ) -> Result<Response<Body>, ApiError> {
        if self.nodes.is_exec_broken(id) {
            let message = format!("the connection to node {node} broke during the exec; the command may still be running");
            return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message));
        }
        let target = target.at(format!("/exec/{id}/{action}")).with_query(&target.query);
        let stream = self.nodes.open(node, true, (action == "start").then(|| id.to_owned())).await?;
        self.forward_to_node(node, stream, request, &target).await
    }

    pub(super) async fn record_access(
        &self,
        container: &ContainerLocation,
        operation: Option<&str>,
        mut attributes: BTreeMap<String, String>,
    ) -> Result<(), ApiError> {
        let Some(operation) = operation else { return Ok(()) };
        attributes.extend([("operation".to_owned(), operation.to_owned()), ("client".to_owned(), self.client.to_string())]);
        let (container_id, container_name) = (container.container_id.clone(), container.container_name.clone());
        self.nodes
            .call_manager(paths::INTERNAL_ACCESS_RECORD, &AccessRecord { node: container.node, container_id, container_name, attributes })
            .await
    }

    async fn forward_to_node(
        &self,
        node: NodeId,
        stream: Box<dyn ByteStream>,
        request: Request<Incoming>,
        target: &Target,
    ) -> Result<Response<Body>, ApiError> {
        let response = proxy::forward_on(&self.nodes.manager, stream, request, node_uri(target)?, &self.upgrades).await;
        let mut response = response.map_err(|error| node_failure(node, &error))?;
        super::engine::remove_server_headers(response.headers_mut());
        // A redirect would let a compromised worker choose the next request of the client.
        response.headers_mut().remove(header::LOCATION);
        response.extensions_mut().insert(node);
        Ok(response)
    }

    /// Sends a request on the stream to `node`, and buffers the response.
    pub(super) async fn fetch_on(
        &self,
        node: NodeId,
        stream: Box<dyn ByteStream>,
        method: Method,
        target: &Target,
        body: Bytes,
    ) -> Result<BufferedResponse, ApiError> {
        let response = self.send_on(node, stream, method, target, body).await?;
        backend::collect(&self.nodes.manager, response, RESPONSE_BYTES_MAX).await.map_err(|error| node_failure(node, &error))
    }

    pub(super) async fn send_on(
        &self,
        node: NodeId,
        stream: Box<dyn ByteStream>,
        method: Method,
        target: &Target,
        body: Bytes,
    ) -> Result<Response<Incoming>, ApiError> {
        let request = Request::builder().method(method).header(header::HOST, "docker").header(header::CONTENT_TYPE, "application/json");
        let mut request = request.body(Full::new(body)).expect("the parts are valid");
        node_uri(target)?.apply(&mut request);
        backend::send_on(&self.nodes.manager, stream, request).await.map_err(|error| node_failure(node, &error))
    }
}

/// Keeps the version of the client. The gateway of the node clamps it to the range of its engine.
fn node_uri(target: &Target) -> Result<BackendUri, ApiError> {
    target.engine_uri(&target.version.map(|version| format!("/v{version}")).unwrap_or_default())
}

fn not_found(name: &str, reason: &str) -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, format!("No such container: {name} ({reason})"))
}
