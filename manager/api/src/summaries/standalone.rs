//! Asks a node for its running containers that belong to no task.

use crate::{Context, node_access::open_report};
use axum::body::{Body, to_bytes};
use http::{Request, header};
use serde::Deserialize;
use std::time::Duration;
use swarm_access::View;
use swarm_admission::{ApiError, node_request::send, status::ApiResult};
use swarm_nodes::streams::NodeReport;
use swarm_types::{Labels, NodeId};
use tokio::time::timeout;

/// A node whose engine hangs must not delay its own drain for long.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// The engine cannot omit the containers of tasks.
const LIST_BYTES_MAX: usize = 8 << 20;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListedContainer {
    names: Option<Vec<String>>,
    labels: Option<Labels>,
}

/// Returns the sorted names, or the reason why they are unknown.
pub(crate) async fn list_standalone_containers(
    context: &Context,
    view: &View,
    node: NodeId,
) -> Result<Vec<String>, String> {
    let response = timeout(LIST_TIMEOUT, list_running(context, view, node))
        .await
        .map_err(|_| "the node did not respond".to_owned())?;
    let mut containers = response.map_err(|error| error.to_string())?;

    containers.retain(|container| {
        container
            .labels
            .as_ref()
            .is_none_or(|labels| !labels.contains_key("com.docker.swarm.task.id"))
    });

    let names = containers.iter().filter_map(|container| container.names.as_ref()?.first());
    let mut names = Vec::from_iter(
        names.map(|name| name.trim_start_matches('/').replace(char::is_control, " ")),
    );
    names.sort_unstable();
    Ok(names)
}

async fn list_running(
    context: &Context,
    view: &View,
    node: NodeId,
) -> ApiResult<Vec<ListedContainer>> {
    let (stream, path) = open_report(context, view, node, NodeReport::Containers).await?;
    let request = Request::get(path)
        .header(header::HOST, "docker")
        .body(Body::empty())
        .map_err(ApiError::NodeRequest)?;

    let response = send(stream, request).await?;
    let bytes =
        to_bytes(response.into_body(), LIST_BYTES_MAX).await.map_err(|_| ApiError::NodeResponse)?;
    serde_json::from_slice(&bytes).map_err(|_| ApiError::NodeResponse)
}
