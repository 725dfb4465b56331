//! Creates and removes the volumes of the cluster socket.

pub(super) mod placeholder;

use super::{
    ClusterSocket,
    container_needs::HostObject,
    merge::set_entry,
    placement_survey::{ClusterSurvey, NodeSurvey, SurveyRequest},
};
use crate::{
    backends::{engine::PassThrough as _, nodes::error_of},
    http::{
        body,
        reply::{self, Body, parse_success, relay},
        status::ApiError,
        target::Target,
    },
};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use placeholder::{LABEL_REQUEST, placeholder_name, show_as_requested};
use serde_json::{Value, json};
use swarm_engine_api::Query;
use swarm_protocol::node_stream::{ContainerLocation, NodeSummary};

impl ClusterSocket<'_> {
    /// `POST /volumes/create`. As on one host, the response to a name that exists is that volume.
    pub(crate) async fn create_volume(
        &self,
        request: Request<Incoming>,
        target: &Target,
    ) -> Result<Response<Body>, ApiError> {
        let mut request: Value = body::read_json(request.into_body()).await?;
        let given = request["Name"].as_str().filter(|name| !name.is_empty()).map(str::to_owned);
        let name = given.unwrap_or_else(|| {
            format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>())
        });

        let is_valid = name.bytes().enumerate().all(|(index, byte)| {
            byte.is_ascii_alphanumeric() || (index > 0 && b"_.-".contains(&byte))
        });
        if !is_valid || name.len() < 2 {
            return Err(ApiError::new(
                StatusCode::BAD_REQUEST,
                format!("invalid volume name {name:?}"),
            ));
        }
        request["Name"] = name.as_str().into();

        let _lock = self.placement_lock.lock().await;
        let (holders, _) = self.find_volume(&name).await?;
        let response = match holders.first() {
            Some((node, stored)) => {
                let inspection = target.at(format!("/volumes/{stored}"));
                self.nodes.fetch(node, Method::GET, &inspection, Bytes::new()).await?
            }
            // The first container that uses the volume decides its node.
            None => {
                let mut placeholder =
                    json!({"Name": placeholder_name(&name), "Labels": request["Labels"]});
                set_entry(&mut placeholder, "Labels", LABEL_REQUEST, &request.to_string());
                self.engine.fetch(Method::POST, target, placeholder.to_string().into()).await?
            }
        };

        let mut volume: Value = parse_success(&response).ok_or_else(|| error_of(&response))?;
        show_as_requested(&mut volume);
        Ok(reply::json(StatusCode::CREATED, &volume))
    }

    /// `DELETE /volumes/{name}`. The tasks of a service have a volume of the same name on each
    /// node, with different data.
    pub(crate) async fn remove_volume(
        &self,
        name: &str,
        target: &Target,
    ) -> Result<Response<Body>, ApiError> {
        let (holders, silent) = self.find_volume(name).await?;
        match &holders[..] {
            [] if !silent.is_empty() => {
                let message = format!(
                    "node {} does not respond, and may have volume {name}",
                    silent[0].hostname
                );
                Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message))
            }
            [] if Query::parse(&target.query).lenient_flag("force") => {
                Ok(reply::status(StatusCode::NO_CONTENT))
            }
            [] => Err(ApiError::new(StatusCode::NOT_FOUND, format!("get {name}: no such volume"))),
            [(node, stored)] => {
                let location = ContainerLocation {
                    node: node.id,
                    container_id: String::new(),
                    container_name: String::new(),
                    task: None,
                };
                self.nodes
                    .client
                    .record_access(
                        self.remote.caller,
                        &location,
                        Some("remove-volume"),
                        [("volume".to_owned(), name.to_owned())].into(),
                    )
                    .await?;

                let target = target.at(format!("/volumes/{stored}")).with_query(&target.query);
                self.nodes.fetch(node, Method::DELETE, &target, Bytes::new()).await.map(relay)
            }
            several => {
                let nodes = several
                    .iter()
                    .map(|(node, _)| node.hostname.as_str())
                    .collect::<Vec<_>>()
                    .join(", ");
                Err(ApiError::new(
                    StatusCode::CONFLICT,
                    format!(
                        "volume {name} is on the nodes {nodes}; remove it on the socket of each \
                         node"
                    ),
                ))
            }
        }
    }

    /// Creates the requested volumes on `node`, and then removes their placeholders. A repetition
    /// completes an interrupted call.
    pub(super) async fn place_volumes(
        &self,
        node: &NodeSummary,
        report: &NodeSurvey,
        survey: &ClusterSurvey,
    ) -> Result<(), ApiError> {
        let call = async |node, method, path: String, body: String| {
            let response =
                self.nodes.fetch(node, method, &Target::unversioned(path), body.into()).await?;
            if response.status.is_success() { Ok(()) } else { Err(error_of(&response)) }
        };

        for (holder, unplaced) in &survey.nodes {
            for (name, request) in &unplaced.unplaced_volumes {
                if !report.objects.contains(&HostObject::Volume(name.clone())) {
                    call(node, Method::POST, "/volumes/create".to_owned(), request.to_string())
                        .await?;
                }

                let placeholder = format!("/volumes/{}", placeholder_name(name));
                call(holder, Method::DELETE, placeholder, String::new()).await?;
            }
        }
        Ok(())
    }

    /// Returns the nodes that have the volume or else its placeholder, with the name in their
    /// engines, and the silent nodes.
    async fn find_volume(
        &self,
        name: &str,
    ) -> Result<(Vec<(NodeSummary, String)>, Vec<NodeSummary>), ApiError> {
        let request = SurveyRequest {
            objects: [HostObject::Volume(name.to_owned())].into(),
            ..SurveyRequest::default()
        };
        let ClusterSurvey { nodes, silent } = self.nodes.survey(&request, &[]).await?;

        let is_placed = nodes.iter().any(|(_, report)| !report.objects.is_empty());
        let holders = nodes.into_iter().filter(|(_, report)| {
            if is_placed { !report.objects.is_empty() } else { !report.unplaced_volumes.is_empty() }
        });

        let stored_name = if is_placed { name.to_owned() } else { placeholder_name(name) };
        let holders = holders.map(|(node, _)| (node, stored_name.clone())).collect();
        Ok((holders, silent))
    }
}
