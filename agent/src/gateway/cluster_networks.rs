//! Serves the networks of the cluster socket, where a user-defined network spans all nodes.

use super::{
    Gateway, Target, body,
    reply::{Body, relay},
    status::ApiError,
};
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use serde_json::Value;
use swarm_types::DRIVER_OVERLAY;

impl Gateway {
    /// `POST /networks/create`. A bridge network becomes an overlay network that containers may attach to.
    pub(super) async fn create_network_on_cluster(&self, request: Request<Incoming>, target: &Target) -> Result<Response<Body>, ApiError> {
        let mut spec: Value = body::read_json(request.into_body()).await?;
        match spec["Driver"].as_str().unwrap_or_default() {
            _ if spec["Scope"] == "swarm" => {}
            "" | "bridge" | DRIVER_OVERLAY => {
                (spec["Driver"], spec["Attachable"]) = (DRIVER_OVERLAY.into(), (spec["Ingress"] != true).into())
            }
            driver => {
                let message =
                    format!("a network with the driver {driver} belongs to one node; use the socket of that node, or the scope swarm");
                return Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, message));
            }
        }
        self.create_network(spec.to_string().into(), target).await
    }

    /// `POST /networks/{id}/connect` and `disconnect`, on the node of the container.
    pub(super) async fn connect_on_cluster(&self, request: Request<Incoming>, target: &Target) -> Result<Response<Body>, ApiError> {
        let mut config: Value = body::read_json(request.into_body()).await?;
        let name = config["Container"].as_str().unwrap_or_default().to_owned();
        let is_local = self.inspect_at_engine(&name).await?.status != StatusCode::NOT_FOUND;
        let mut node = self.membership.view().node_id;
        if let Some(container) = if is_local { None } else { self.find_container(&name).await? } {
            let operation = target.path.rsplit('/').next();
            self.record_access(&container, operation, [("path".to_owned(), target.path.clone())].into()).await?;
            (node, config["Container"]) = (Some(container.node), container.container_id.into());
        }
        let (nodes, _) = self.select_nodes(target).await?;
        let node = nodes.iter().find(|summary| Some(summary.id) == node);
        let node = node.ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, format!("No such container: {name}")))?;
        self.fetch_from_node(node, Method::POST, target, config.to_string().into()).await.map(relay)
    }
}
