//! Reports to the cluster socket what a node has that matters for a new container, and asks all
//! nodes for that report.

use super::{
    container_needs::{ComposeService, HostObject, LABEL_RESERVATION},
    host_ports::HostPortBinding,
    nodes::{NODE_TIMEOUT, Nodes},
    volumes::placeholder::{placeholder_name, requested_volume},
};
use crate::{
    backends::nodes::error_of,
    http::{
        body,
        lookup::read_lookup,
        reply::{self, Body, parse_success},
        status::ApiError,
        target::Target,
    },
    networks::backing::is_hidden_network,
    remote::{CONCURRENT_NODES_MAX, SHORT_ID_CHARS},
    routes::SURVEY_PATH,
    task_containers::is_task,
};
use futures_util::{StreamExt as _, stream};
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use swarm_engine::{ContainerListing, Engine, EngineRequest, ImageListing};
use swarm_host::identity::interfaces::interfaces;
use swarm_protocol::{
    images::{FindImageRequest, ImageGrant, ImageList, ImageName, SearchKind},
    node_stream::NodeSummary,
};
use swarm_tasks::images::Images;
use swarm_types::{NodeId, PortProtocol, error_chain::chain, standalone::ContainerReservation};

/// An empty name or image matches nothing.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SurveyRequest {
    pub(super) container_name: String,
    /// The nodes do not receive it.
    #[serde(skip)]
    pub(super) image: String,
    pub(super) objects: BTreeSet<HostObject>,
    pub(super) compose_service: Option<ComposeService>,
    pub(super) ports: Vec<HostPortBinding>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NodeSurvey {
    /// The id of the container that has the name.
    pub(super) name_holder: Option<String>,
    pub(super) images: ImageList,
    /// The manager finds it in `images`.
    #[serde(skip)]
    pub(super) image_id: Option<String>,
    /// Those of the request that the node has.
    pub(super) objects: BTreeSet<HostObject>,
    /// Those volumes among them whose data is on this node, and not on a file server.
    pub(super) local_volumes: BTreeSet<HostObject>,
    /// The create requests of the volumes for which the node has a placeholder, by name.
    pub(super) unplaced_volumes: BTreeMap<String, Value>,
    /// Whether the node has a container of the Compose project.
    pub(super) has_project: bool,
    /// The ports of the other replicas of the Compose service.
    pub(super) replica_ports: Vec<(PortProtocol, u32)>,
    /// The standalone containers that run or are about to start, except the one that the new
    /// container replaces.
    pub(super) containers: Vec<ContainerReservation>,
    /// Those ports of the request that a socket of the host has.
    pub(super) used_ports: Vec<(PortProtocol, u32)>,
}

impl NodeSurvey {
    /// Returns what the scheduler must count besides the tasks. The programs that hold a requested
    /// port count as one container.
    pub(super) fn reservations(&self) -> Vec<ContainerReservation> {
        let mut reservations = self.containers.clone();
        if !self.used_ports.is_empty() {
            let ports = self.used_ports.clone();
            reservations.push(ContainerReservation { memory_bytes: 0, ports });
        }
        reservations
    }
}

/// Omits the nodes that forbid remote access.
#[derive(Default)]
pub(super) struct ClusterSurvey {
    pub(super) nodes: Vec<(NodeSummary, NodeSurvey)>,
    pub(super) silent: Vec<NodeSummary>,
}

impl ClusterSurvey {
    /// Returns the names of the nodes that have the object.
    pub(super) fn holders(&self, object: &HostObject) -> Vec<&str> {
        self.nodes
            .iter()
            .filter(|(_, report)| report.objects.contains(object))
            .map(|(node, _)| node.hostname.as_str())
            .collect()
    }

    pub(super) fn report_of(&self, id: NodeId) -> Option<&(NodeSummary, NodeSurvey)> {
        self.nodes.iter().find(|(node, _)| node.id == id)
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct FetchImage {
    pub(super) name: ImageName,
    pub(super) grant: Option<ImageGrant>,
}

impl Nodes {
    /// The `skipped` nodes count as silent.
    pub(super) async fn survey(
        &self,
        request: &SurveyRequest,
        skipped: &[NodeId],
    ) -> Result<ClusterSurvey, ApiError> {
        let target = &Target::unversioned(SURVEY_PATH);
        let ask = |node: NodeSummary| async move {
            let response =
                self.fetch(&node, Method::POST, target, json!(request).to_string().into());
            let time_limit = if skipped.contains(&node.id) { Duration::ZERO } else { NODE_TIMEOUT };
            (tokio::time::timeout(time_limit, response).await, node)
        };

        let (nodes, _) = self.select(target).await?;
        let mut responses = stream::iter(nodes).map(ask).buffered(CONCURRENT_NODES_MAX);
        let mut survey = ClusterSurvey::default();
        while let Some((response, node)) = responses.next().await {
            let result = response.map(|response| {
                response.and_then(|response| {
                    parse_success(&response).ok_or_else(|| error_of(&response))
                })
            });
            match result {
                Ok(Ok(report)) => survey.nodes.push((node, report)),
                Ok(Err(error))
                    if matches!(
                        error.status,
                        StatusCode::FORBIDDEN | StatusCode::NOT_IMPLEMENTED
                    ) => {}
                _ => survey.silent.push(node),
            }
        }

        for (_, report) in &mut survey.nodes {
            report.image_id = report.images.id_of(&request.image).map(str::to_owned);
        }
        Ok(survey)
    }
}

/// Serves the requests that only the cluster socket of a manager sends to a node.
pub(crate) struct NodeApi {
    pub engine: Engine,
    pub images: Option<Images>,
}

impl NodeApi {
    /// `POST` to [`SURVEY_PATH`]
    pub(crate) async fn survey(
        &self,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, ApiError> {
        let SurveyRequest { container_name, objects, compose_service, mut ports, .. } =
            body::read_json(request.into_body()).await?;

        let listing = self.engine.list_containers(ContainerListing::All, &[]);
        let listed = read_object(listing).await?.unwrap_or_default();

        let mut survey = NodeSurvey::default();
        let name = Value::from(format!("/{container_name}"));
        for container in listed.as_array().into_iter().flatten() {
            if container["Names"].as_array().is_some_and(|names| names.contains(&name)) {
                survey.name_holder = container["Id"].as_str().map(str::to_owned);
            }

            // The engine creates a missing directory only when the container starts.
            let sources = container["Mounts"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|mount| mount["Source"].as_str());
            survey.objects.extend(
                sources
                    .map(|path| HostObject::Path(path.to_owned()))
                    .filter(|path| objects.contains(path)),
            );

            // The new container replaces this replica, so its reservation does not count.
            if let Some(replica) = HostObject::compose_replica(&container["Labels"])
                .filter(|replica| objects.contains(replica))
            {
                let released = reservation_of(container).ports;
                ports.retain(|port| !released.contains(&port.reserved_port()));
                survey.objects.insert(replica);
                continue;
            }

            if let Some(listed) = ComposeService::of(&container["Labels"])
                && let Some(requested) = &compose_service
            {
                survey.has_project |= listed.project == requested.project;
                if listed == *requested && !listed.is_one_off {
                    survey.replica_ports.extend(reservation_of(container).ports);
                }
            }

            let has_ended = container["State"] == "exited" || container["State"] == "dead";
            if !is_task(container) && !has_ended {
                survey.containers.push(reservation_of(container));
            }
        }

        if self.engine.is_local() {
            let used = ports.iter().filter(|port| port.is_in_use());
            survey.used_ports = used.map(HostPortBinding::reserved_port).collect();
        }

        let images = self.engine.list_images(ImageListing::All).response().await?;
        survey.images = parse_success(&images).ok_or_else(|| error_of(&images))?;

        for object in objects {
            if let HostObject::Volume(name) = &object
                && let Some(placeholder) =
                    read_object(self.engine.inspect_volume(&placeholder_name(name))).await?
                && let Some(request) = requested_volume(&placeholder)
            {
                survey.unplaced_volumes.insert(name.clone(), request);
            }

            if let HostObject::Volume(name) = &object
                && let Some(volume) = read_object(self.engine.inspect_volume(name)).await?
            {
                let is_on_file_server =
                    ["nfs", "nfs4", "cifs"].iter().any(|kind| volume["Options"]["type"] == *kind);
                if volume["Driver"] == "local" && !is_on_file_server {
                    survey.local_volumes.insert(object.clone());
                }
                survey.objects.insert(object);
            } else if self.has_object(&object).await? {
                survey.objects.insert(object);
            }
        }

        Ok(reply::json(StatusCode::OK, &survey))
    }

    /// `POST` to [`FETCH_IMAGE_PATH`]
    pub(crate) async fn fetch_image(
        &self,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, ApiError> {
        let FetchImage { name, grant } = body::read_json(request.into_body()).await?;
        let images = self.images.as_ref().ok_or_else(|| {
            ApiError::new(StatusCode::NOT_IMPLEMENTED, "this agent shares no images")
        })?;

        let search = FindImageRequest { name, kind: SearchKind::Pinned, grant, service: None };
        match images.ensure(&search).await {
            Ok(true) => Ok(reply::ok()),
            Ok(false) => Err(ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "no reachable node has the image",
            )),
            Err(error) => Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, chain(&error))),
        }
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "this only observes the path that the engine resolves, and opens no file"
    )]
    async fn has_object(&self, object: &HostObject) -> Result<bool, ApiError> {
        // A short name may be the prefix of an unrelated id.
        let is_named = |found: &Value, name: &str| {
            found["Name"]
                .as_str()
                .is_some_and(|found| found.trim_start_matches('/') == name.trim_start_matches('/'))
                || name.len() >= SHORT_ID_CHARS
        };

        Ok(match object {
            HostObject::Container(name) => read_object(self.engine.inspect_container(name))
                .await?
                .is_some_and(|found| is_named(&found, name)),
            HostObject::Network(name) => read_object(self.engine.inspect_network(name))
                .await?
                .is_some_and(|found| is_named(&found, name) && !is_hidden_network(&found)),
            HostObject::Path(path) => {
                self.engine.is_local() && tokio::fs::symlink_metadata(path).await.is_ok()
            }
            HostObject::Address(address) => {
                let interfaces = interfaces().map_err(|error| {
                    ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, chain(&error))
                })?;
                interfaces.iter().any(|interface| interface.addresses.contains(address))
            }
            // The caller looks for these.
            HostObject::Volume(_) | HostObject::ComposeReplica(_) => false,
        })
    }
}

/// Returns `None` for an unknown or invalid name.
async fn read_object<T: Send + 'static>(
    request: EngineRequest<T>,
) -> Result<Option<Value>, ApiError> {
    let response = request.response().await?;

    // With the engine's 403 this node would count as one that forbids remote access, and not as
    // silent.
    let found = read_lookup(&response).into_result();
    found.map_err(|error| ApiError::new(StatusCode::BAD_GATEWAY, error.message))
}

fn reservation_of(container: &Value) -> ContainerReservation {
    let label = container["Labels"][LABEL_RESERVATION].as_str().unwrap_or_default();
    let mut reservation: ContainerReservation = serde_json::from_str(label).unwrap_or_default();

    let published = container["Ports"].as_array().into_iter().flatten();
    reservation.ports.extend(published.filter_map(|port| {
        Some((port["Type"].as_str()?.parse().ok()?, port["PublicPort"].as_u64()?.try_into().ok()?))
    }));
    reservation
}
