//! Selects the nodes of a request, and connects to their gateways.

use super::merge::LABEL_NODE_NAME;
use crate::{
    backends::nodes::NodeClient,
    http::{filters::Filters, status::ApiError, target::Target},
    routes::Socket,
};
use bytes::Bytes;
use http::{Method, StatusCode};
use std::{sync::Arc, time::Duration};
use swarm_backend::{BufferedResponse, ByteStream};
use swarm_protocol::{calls, node_stream::NodeSummary};
use tokio::time::timeout;

/// The time for a node to connect, and for its engine to list objects.
pub(super) const NODE_TIMEOUT: Duration = Duration::from_secs(10);

/// All nodes, including this one.
#[derive(Clone)]
pub(crate) struct Nodes {
    pub client: NodeClient,
    /// Returns a connection to this agent's own gateway. Dropping it ends the requests.
    pub(crate) connect_in_process: Arc<dyn Fn(Socket) -> Box<dyn ByteStream> + Send + Sync>,
}

impl Nodes {
    /// Lists the nodes by name, and removes the filter that selects them from the target.
    pub(super) async fn select(
        &self,
        target: &Target,
    ) -> Result<(Vec<NodeSummary>, Target), ApiError> {
        let mut nodes: Vec<NodeSummary> = self.client.call_manager::<calls::ListNodes>(&()).await?;
        nodes.sort_by(|one, other| one.hostname.cmp(&other.hostname));

        let mut filters = Filters::of(&target.query).unwrap_or_default();
        let prefix = format!("{LABEL_NODE_NAME}=");
        let selected = filters.take_words("label", &prefix);
        let excluded = filters.take_words("label!", &prefix);
        if selected.is_empty() && excluded.is_empty() {
            return Ok((nodes, target.clone()));
        }

        let unknown = selected
            .iter()
            .chain(&excluded)
            .find(|name| nodes.iter().all(|node| node.hostname != **name));
        if let Some(name) = unknown {
            return Err(ApiError::new(
                StatusCode::BAD_REQUEST,
                format!("no node has the name {name}"),
            ));
        }

        nodes.retain(|node| {
            (selected.is_empty() || selected.contains(&node.hostname))
                && !excluded.contains(&node.hostname)
        });
        Ok((nodes, target.with_query(filters.replace_in(&target.query))))
    }

    /// Connects to the gateway of a node, which may be this one.
    pub(super) async fn connect_to(
        &self,
        node: &NodeSummary,
    ) -> Result<Box<dyn ByteStream>, ApiError> {
        if self.client.is_this_node(node.id) {
            return Ok((self.connect_in_process)(Socket::NodeStream));
        }

        timeout(NODE_TIMEOUT, self.client.open(node.id, false, None))
            .await
            .map_err(|_| timed_out(NODE_TIMEOUT))?
    }

    pub(super) async fn fetch(
        &self,
        node: &NodeSummary,
        method: Method,
        target: &Target,
        body: Bytes,
    ) -> Result<BufferedResponse, ApiError> {
        self.client.fetch_on(node.id, self.connect_to(node).await?, method, target, body).await
    }
}

pub(super) fn timed_out(limit: Duration) -> ApiError {
    ApiError::new(StatusCode::GATEWAY_TIMEOUT, format!("no response within {limit:?}"))
}
