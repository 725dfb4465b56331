//! Serves the networks of the cluster socket, where a user-defined network spans all nodes.

use super::{ClusterSocket, merged_requests::reply_with_warnings};
use crate::{
    backends::nodes::read_json,
    http::{
        body,
        reply::{Body, relay},
        status::ApiError,
        target::Target,
    },
    routes::MergedRequest,
};
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use serde_json::Value;
use swarm_types::DRIVER_OVERLAY;

impl ClusterSocket<'_> {
    /// `POST /networks/create`. A bridge network becomes an overlay network that containers may
    /// attach to.
    pub(crate) async fn create_network(
        &self,
        request: Request<Incoming>,
        target: &Target,
    ) -> Result<Response<Body>, ApiError> {
        let mut spec: Value = body::read_json(request.into_body()).await?;
        match spec["Driver"].as_str().unwrap_or_default() {
            _ if spec["Scope"] == "swarm" => {}
            "" | "bridge" | DRIVER_OVERLAY => {
                let is_attachable = spec["Ingress"] != true;
                spec["Driver"] = DRIVER_OVERLAY.into();
                spec["Attachable"] = is_attachable.into();
            }
            driver => {
                let message = format!(
                    "a network with the driver {driver} belongs to one node; use the socket of \
                     that node, or the scope swarm"
                );
                return Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, message));
            }
        }

        self.networks.create(spec.to_string().into(), target, self.remote.caller).await
    }

    /// `GET /networks/{id}`. A network of the cluster lists the containers of all nodes.
    pub(crate) async fn inspect_network(
        &self,
        request: Request<Incoming>,
        target: &Target,
    ) -> Result<Response<Body>, ApiError> {
        let response = self.networks.inspect_or_remove(request, target, self.remote.caller).await?;
        if !response.status().is_success() {
            return Ok(response);
        }

        let mut network = read_json(response).await?;
        let id = match network["Id"].as_str() {
            Some(id) if network["Scope"] == "swarm" => id,
            _ => return Ok(reply_with_warnings(&network, &[])),
        };

        let (mut merged, warnings) = self
            .merge_responses(
                MergedRequest::Network,
                &Method::GET,
                &target.at(format!("/networks/{id}")),
            )
            .await?;
        network["Containers"] = merged["Containers"].take();
        Ok(reply_with_warnings(&network, &warnings))
    }

    /// `POST /networks/{id}/connect` and `disconnect`, on the node of the container.
    pub(crate) async fn connect(
        &self,
        request: Request<Incoming>,
        target: &Target,
    ) -> Result<Response<Body>, ApiError> {
        let mut config: Value = body::read_json(request.into_body()).await?;
        let name = config["Container"].as_str().unwrap_or_default().to_owned();

        let mut node = self.nodes.client.own_id();
        if let Some(container) = self.remote.find_unless_local(&name).await? {
            let operation = target.path.rsplit('/').next();
            self.nodes
                .client
                .record_access(
                    self.remote.caller,
                    &container,
                    operation,
                    [("path".to_owned(), target.path.clone())].into(),
                )
                .await?;
            node = Some(container.node);
            config["Container"] = container.container_id.into();
        }

        let (nodes, _) = self.nodes.select(target).await?;
        let node = nodes.iter().find(|summary| Some(summary.id) == node);
        let node = node.ok_or_else(|| {
            ApiError::new(StatusCode::NOT_FOUND, format!("No such container: {name}"))
        })?;

        self.nodes.fetch(node, Method::POST, target, config.to_string().into()).await.map(relay)
    }
}
