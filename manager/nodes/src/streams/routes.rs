//! The handlers of node streams, on the private socket and on port 2377. [`swarm_protocol::calls`]
//! and [`swarm_protocol::paths`] describe the requests.

use super::{
    NodeStreams, OpenError,
    backups::probe_own_access,
    images::{
        retain_needed,
        rules::{choose_credentials, grant_image},
    },
    locate::find_task_container,
};
use axum::{
    Extension, Json, Router,
    body::Body,
    extract::{Query, State},
    routing::post,
};
use futures_util::future::join_all;
use http::StatusCode;
use std::{collections::BTreeSet, sync::Arc};
use swarm_pki::Peer;
use swarm_protocol::{
    backups::TargetProbe,
    calls,
    images::{
        CredentialsRequest, FetchImageRequest, FindImageRequest, FindImageResponse, ImageGrant,
        ImageName,
    },
    node_stream::{
        AcceptStreamQuery, AccessRecord, ContainerLocation, NodeSummary, OpenStreamQuery,
    },
    paths,
};
use swarm_store::{
    call::{CallError, Msgpack, caller, node_of},
    call_handler::CallRouter as _,
};
use swarm_types::{
    NodeId, RegistryAuth, registry_attempts::RegistryCredentials, standalone::ContainerPlacement,
};

/// Returns the routes for the agent of `node_id`. Port 2377 must not serve them. `audit` gets each
/// access of that agent's clients.
pub fn private_router(
    streams: NodeStreams,
    node_id: NodeId,
    audit: Arc<dyn Fn(&AccessRecord) + Send + Sync>,
) -> Router {
    let record = move |streams, record: Json<AccessRecord>| {
        audit(&record);
        record_access(streams, node_id, record)
    };

    Router::new()
        .route(paths::INTERNAL_STREAM, post(open))
        .route_call(calls::LocateTaskContainer, locate)
        .route_call(calls::ListNodes, list_nodes)
        .route_call(calls::ListMatchingNodes, matching_nodes)
        .route_call(calls::PlaceContainer, place_container)
        .route_call(calls::GrantImage, grant)
        .route_call(calls::RecordAccess, record)
        .with_state(streams)
}

async fn open(
    State(streams): State<NodeStreams>,
    Query(query): Query<OpenStreamQuery>,
    body: Body,
) -> Result<Body, CallError> {
    Ok(streams.open(query, body).await?)
}

async fn locate(
    State(streams): State<NodeStreams>,
    Json(name): Json<String>,
) -> Result<Json<Option<ContainerLocation>>, CallError> {
    find_task_container(&streams.store.state(), &name)
        .map(Json)
        .map_err(|error| CallError::new(StatusCode::BAD_REQUEST, error.to_string()))
}

async fn list_nodes(
    State(streams): State<NodeStreams>,
    Json(()): Json<()>,
) -> Result<Json<Vec<NodeSummary>>, CallError> {
    Ok(Json(streams.list_nodes()?))
}

async fn matching_nodes(
    State(streams): State<NodeStreams>,
    Json(constraints): Json<Vec<String>>,
) -> Result<Json<BTreeSet<NodeId>>, CallError> {
    let nodes = swarm_planner::scheduler::matching_nodes(&streams.store.state(), &constraints);
    nodes.map(Json).map_err(|error| CallError::new(StatusCode::BAD_REQUEST, error.to_string()))
}

async fn place_container(
    State(streams): State<NodeStreams>,
    Json(placement): Json<ContainerPlacement>,
) -> Result<Json<NodeId>, CallError> {
    let node = swarm_planner::scheduler::place_container(&streams.store.state(), &placement);
    node.map(Json).map_err(|error| CallError::new(StatusCode::CONFLICT, error.to_string()))
}

async fn grant(
    State(streams): State<NodeStreams>,
    Json((node, name)): Json<(NodeId, ImageName)>,
) -> Json<Option<ImageGrant>> {
    Json(grant_image(&streams.store.state(), node, &name))
}

async fn record_access(
    State(streams): State<NodeStreams>,
    node_id: NodeId,
    Json(record): Json<AccessRecord>,
) -> Json<()> {
    tracing::info!(
        node = %record.node,
        container = record.container_name,
        attributes = ?record.attributes,
        "remote access"
    );
    streams.add_event(node_id, record.clone());

    // A manager that does not respond must not delay the client.
    tokio::spawn(async move { streams.nodes.share_record(&record).await });
    Json(())
}

pub async fn accept(
    State(streams): State<NodeStreams>,
    Extension(peer): Extension<Peer>,
    Query(AcceptStreamQuery { id }): Query<AcceptStreamQuery>,
    body: Body,
) -> Result<Body, CallError> {
    streams
        .accept(node_of(caller(&peer)?)?, id, body)
        .ok_or_else(|| CallError::new(StatusCode::NOT_FOUND, "no client waits for this stream"))
}

pub async fn receive_record(
    State(streams): State<NodeStreams>,
    Extension(peer): Extension<Peer>,
    Msgpack(record): Msgpack<AccessRecord>,
) -> Result<Msgpack<()>, CallError> {
    streams.add_event(node_of(caller(&peer)?)?, record);
    Ok(Msgpack(()))
}

pub async fn probe_backup_target(
    State(streams): State<NodeStreams>,
    Msgpack(probe): Msgpack<TargetProbe>,
) -> Msgpack<Result<(), String>> {
    Msgpack(probe_own_access(&streams, probe).await)
}

pub async fn find_image(
    State(streams): State<NodeStreams>,
    Extension(peer): Extension<Peer>,
    Msgpack(request): Msgpack<FindImageRequest>,
) -> Result<Msgpack<FindImageResponse>, CallError> {
    streams.find_image(node_of(caller(&peer)?)?, request).await.map(Msgpack)
}

pub async fn fetch_image(
    State(streams): State<NodeStreams>,
    Extension(peer): Extension<Peer>,
    Msgpack(request): Msgpack<FetchImageRequest>,
) -> Result<Body, CallError> {
    streams.fetch_image(node_of(caller(&peer)?)?, request).await
}

pub async fn registry_credentials(
    State(streams): State<NodeStreams>,
    Extension(peer): Extension<Peer>,
    Msgpack(request): Msgpack<CredentialsRequest>,
) -> Result<Msgpack<Option<Arc<RegistryAuth>>>, CallError> {
    let node = node_of(caller(&peer)?)?;
    let (registry, candidates) =
        choose_credentials(streams.store.state(), node, &request).unwrap_or_default();
    let Some(first) = streams.helpers.resolve(&registry, candidates).into_iter().next() else {
        return Ok(Msgpack(None));
    };

    match first.await.auth {
        Ok(auth) => Ok(Msgpack(Some(auth))),
        Err(reason) => Err(CallError::new(StatusCode::FAILED_DEPENDENCY, reason)),
    }
}

pub async fn all_credentials(
    State(streams): State<NodeStreams>,
    Extension(peer): Extension<Peer>,
    Msgpack(request): Msgpack<CredentialsRequest>,
) -> Result<Msgpack<Vec<RegistryCredentials>>, CallError> {
    let node = node_of(caller(&peer)?)?;
    let (registry, candidates) =
        choose_credentials(streams.store.state(), node, &request).unwrap_or_default();

    Ok(Msgpack(join_all(streams.helpers.resolve(&registry, candidates)).await))
}

/// Reads the newest state, because the node removes the other images.
pub async fn needed_images(
    State(streams): State<NodeStreams>,
    Msgpack(mut names): Msgpack<BTreeSet<String>>,
) -> Result<Msgpack<BTreeSet<String>>, CallError> {
    let state = streams
        .store
        .linearizable()
        .await
        .map_err(|error| CallError::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;

    retain_needed(&state, &mut names);
    Ok(Msgpack(names))
}

impl From<OpenError> for CallError {
    fn from(error: OpenError) -> Self {
        let status = match error {
            OpenError::ClusterForbids | OpenError::NodeForbids(_) => StatusCode::FORBIDDEN,
            OpenError::UnknownNode(_)
            | OpenError::Down(_)
            | OpenError::NoSession(_)
            | OpenError::Timeout(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error.to_string())
    }
}
