//! Serves the cluster socket, on which a manager answers for all nodes at once.
//!
//! Invariants:
//! - A node that fails or does not respond in time causes a warning. A request fails only if it fails on all nodes.
//! - A request without a meaning for all nodes is rejected. It never acts on this host alone.

use super::{
    Gateway, Scope, Target,
    filters::Filters,
    listen::connect_in_process,
    merge::{LABEL_NODE_NAME, MergedRequest, set_entry, set_node_field},
    networks::parse_success,
    node_client::{RESPONSE_BYTES_MAX, error_of},
    remote::CONCURRENT_NODES_MAX,
    reply::{self, Body},
    route::{Route, route},
    status::{self, ApiError},
    target::query_pairs,
};
use crate::{backend::ByteStream, membership::ManagerView};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use serde_json::Value;
use std::time::Duration;
use swarm_protocol::{
    node_stream::{AccessRecord, NodeSummary},
    paths,
};
use swarm_types::NodeId;
use tokio::time::timeout;

/// The time for a node to connect, and for its engine to list objects.
const NODE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for an engine to measure or to delete files. The stream of a lost node breaks much earlier.
const DISK_TIMEOUT: Duration = Duration::from_secs(600);
/// Further warnings are only logged, because clients limit the size of headers.
const WARNING_HEADERS_MAX: usize = 20;

impl Gateway {
    pub(super) async fn serve_on_cluster(
        &self,
        request: Request<Incoming>,
        target: &Target,
        names_container: bool,
    ) -> Result<Response<Body>, ApiError> {
        let (view, route) = (self.membership.view(), route(request.method(), &target.path));
        if route != Route::Ping && matches!(view.manager, ManagerView::None | ManagerView::Locked) {
            return Err(status::no_manager(&view));
        }
        if let Some(merged) = MergedRequest::of(request.method(), &target.path) {
            return self.fetch_merged(merged, request.method(), target).await;
        }
        let is_read = request.method() == Method::GET;
        match route {
            Route::Container if names_container => self.inspect_with_node(request, target).await,
            _ if names_container => self.serve_on_any_node(request, target).await,
            Route::Events => self.merged_events(target).await,
            Route::Ping | Route::Info | Route::Manager | Route::Doctor | Route::Networks => self.serve_on_this_node(request, target).await,
            _ if is_read && (route == Route::Network || target.path == "/version") => self.serve_on_this_node(request, target).await,
            _ => {
                let message =
                    format!("{} {} is not supported on the cluster socket; use the socket of a node", request.method(), target.path);
                Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, message))
            }
        }
    }

    /// Lists the nodes by name, and removes the filter that selects them from the target.
    pub(super) async fn select_nodes(&self, target: &Target) -> Result<(Vec<NodeSummary>, Target), ApiError> {
        let mut nodes: Vec<NodeSummary> = self.nodes.call_manager(paths::INTERNAL_NODES, &()).await?;
        nodes.sort_by(|one, other| one.hostname.cmp(&other.hostname));
        let (mut filters, prefix) = (Filters::of(&target.query).unwrap_or_default(), format!("{LABEL_NODE_NAME}="));
        let (selected, excluded) = (filters.take_words("label", &prefix), filters.take_words("label!", &prefix));
        if selected.is_empty() && excluded.is_empty() {
            return Ok((nodes, target.clone()));
        }
        if let Some(name) = selected.iter().chain(&excluded).find(|name| nodes.iter().all(|node| node.hostname != **name)) {
            return Err(ApiError::new(StatusCode::BAD_REQUEST, format!("no node has the name {name}")));
        }
        nodes.retain(|node| (selected.is_empty() || selected.contains(&node.hostname)) && !excluded.contains(&node.hostname));
        Ok((nodes, target.with_query(filters.replace_in(&target.query))))
    }

    /// Connects to the gateway of a node, which may be this one.
    pub(super) async fn connect_to(&self, node: &NodeSummary) -> Result<Box<dyn ByteStream>, ApiError> {
        if self.is_this_node(node.id) {
            return Ok(connect_in_process(Gateway { scope: Scope::NodeStream, ..self.clone() }));
        }
        timeout(NODE_TIMEOUT, self.nodes.open(node.id, false, None)).await.map_err(|_| timed_out(NODE_TIMEOUT))?
    }

    async fn fetch_merged(&self, request: MergedRequest, method: &Method, target: &Target) -> Result<Response<Body>, ApiError> {
        let (nodes, target) = self.select_nodes(target).await?;
        let target = &target;
        let fetch = |node: NodeSummary| async move { (self.fetch_part(&node, request, method.clone(), target).await, node) };
        let mut results: Vec<_> = stream::iter(nodes).map(fetch).buffer_unordered(CONCURRENT_NODES_MAX).collect().await;
        results.sort_by(|(_, one), (_, other)| one.hostname.cmp(&other.hostname));
        let (mut parts, mut errors, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
        for (result, node) in results {
            match result {
                Ok(part) => parts.push((node, part)),
                Err(error) if error.status == StatusCode::NOT_FOUND && request == MergedRequest::Inspection => errors.push(error),
                Err(error) => {
                    tracing::warn!(node = node.hostname, path = target.path, error = error.message, "the cluster's response lacks a node");
                    warnings.push(format!("{} is left out: {}", node.hostname, error.message));
                    errors.push(error);
                }
            }
        }
        if parts.is_empty() {
            // An engine's rejection of the request says more than the absence of a node.
            let error = errors.into_iter().min_by_key(|error| (error.status == StatusCode::FORBIDDEN, error.status));
            return Err(error.unwrap_or_else(|| ApiError::new(StatusCode::BAD_REQUEST, "the filters select no node")));
        }
        let limit = parameter(target, "limit").and_then(|text| text.parse().ok()).filter(|limit| *limit > 0);
        let mut merged = request.merge(parts, limit.unwrap_or(usize::MAX));
        if let (MergedRequest::Volumes, Some(fields)) = (request, merged.as_object_mut()) {
            let of_engines = fields.get("Warnings").and_then(Value::as_array).into_iter().flatten().cloned();
            let all = of_engines.chain(warnings.iter().map(|warning| warning.as_str().into())).collect();
            fields.insert("Warnings".to_owned(), Value::Array(all));
        }
        let mut response = reply::json(StatusCode::OK, &merged);
        for warning in warnings.iter().take(WARNING_HEADERS_MAX) {
            let text = format!("199 - \"{:.300}\"", warning.replace(|c: char| !c.is_ascii_graphic() || "\"\\".contains(c), " "));
            response.headers_mut().append(header::WARNING, HeaderValue::try_from(text).expect("the text is printable ASCII"));
        }
        Ok(response)
    }

    async fn fetch_part(&self, node: &NodeSummary, request: MergedRequest, method: Method, target: &Target) -> Result<Value, ApiError> {
        let stream = self.connect_to(node).await?;
        if request == MergedRequest::Prune {
            let attributes = [("operation", "prune"), ("path", &target.path), ("client", &self.client)];
            let attributes = attributes.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            let record = AccessRecord { node: node.id, container_id: String::new(), container_name: String::new(), attributes };
            self.nodes.call_manager::<()>(paths::INTERNAL_ACCESS_RECORD, &record).await?;
        }
        let has_sizes = parameter(target, "size").is_some_and(|value| value == "1" || value.eq_ignore_ascii_case("true"));
        let limit =
            if has_sizes || matches!(request, MergedRequest::Prune | MergedRequest::DiskUsage) { DISK_TIMEOUT } else { NODE_TIMEOUT };
        let response =
            timeout(limit, self.fetch_on(node.id, stream, method, target, Bytes::new())).await.map_err(|_| timed_out(limit))??;
        // A response of the wrong shape would displace those of the other nodes.
        let is_list = matches!(request, MergedRequest::Containers | MergedRequest::Images);
        match parse_success::<Value>(&response).filter(|part| if is_list { part.is_array() } else { part.is_object() }) {
            Some(part) => Ok(part),
            None if response.status.as_u16() >= 400 => Err(error_of(&response)),
            None => Err(invalid_response()),
        }
    }

    async fn inspect_with_node(&self, request: Request<Incoming>, target: &Target) -> Result<Response<Body>, ApiError> {
        let (nodes, _) = self.select_nodes(target).await?;
        let response = self.serve_on_any_node(request, target).await?;
        let node_id = response.extensions().get::<NodeId>().copied().or(self.membership.view().node_id);
        let node = nodes.iter().find(|node| Some(node.id) == node_id && response.status().is_success());
        let Some(node) = node else { return Ok(response) };
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await.map_err(|_| invalid_response())?;
        let mut container: Value = serde_json::from_slice(&body.to_bytes()).map_err(|_| invalid_response())?;
        set_node_field(&mut container, node);
        if let Some(config) = container.get_mut("Config") {
            set_entry(config, "Labels", LABEL_NODE_NAME, &node.hostname);
        }
        Ok(reply::json(StatusCode::OK, &container))
    }
}

pub(super) fn parameter(target: &Target, name: &str) -> Option<String> {
    query_pairs(&target.query).into_iter().find(|(key, value)| key == name && !value.is_empty()).map(|(_, value)| value)
}

fn timed_out(limit: Duration) -> ApiError {
    ApiError::new(StatusCode::GATEWAY_TIMEOUT, format!("no response within {limit:?}"))
}

fn invalid_response() -> ApiError {
    ApiError::new(StatusCode::BAD_GATEWAY, "the response of the node is incomplete or invalid")
}
