//! Handles the endpoints of the cluster object.

pub(crate) mod admission;
pub(crate) mod alerts;
pub(crate) mod audit_log;
pub(crate) mod doctor;
pub(crate) mod encryption;
pub(crate) mod events;
pub(crate) mod settings;

use crate::Context;
use admission::UpdateSwarm;
use http::StatusCode;
use serde::Serialize;
use swarm_access::View;
use swarm_admission::{
    commit::require_cluster,
    pipeline::{StatelessSteps as _, admit_valid},
    request::ApiRequest,
    status::{ApiResult, empty, json},
};
use swarm_state::State;
use swarm_store::Peer;
use swarm_types::Swarm;

pub(crate) fn inspect(_: &Context, _: &ApiRequest, view: &View) -> ApiResult {
    json(StatusCode::OK, &require_cluster(&view.state)?.api)
}

/// The key is empty while autolock is off.
pub(crate) fn unlock_key(_: &Context, _: &ApiRequest, view: &View) -> ApiResult {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct UnlockKey {
        unlock_key: String,
    }

    let unlock_key = require_cluster(&view.state)?.autolock.key.clone().unwrap_or_default();
    json(StatusCode::OK, &UnlockKey { unlock_key })
}

pub(crate) async fn update(context: &Context, request: &ApiRequest) -> ApiResult {
    let _lock = context.sessions_lock.lock().await;

    let mut update = UpdateSwarm::decode(request)?.complete().validate(request)?;
    update.prepare(context).await?;

    admit_valid(&context.committer, request, update).await?;
    Ok(empty(StatusCode::OK))
}

/// Lets nodes renew their expired certificates through this manager for an hour.
pub(crate) fn renew_expired(context: &Context, _: &ApiRequest, _: &View) -> ApiResult {
    context.renewal_window.open();
    Ok(empty(StatusCode::OK))
}

/// Returns the cluster's part of `/info`: the node count, the manager count, and the cluster object
/// without join tokens and without the proxy's middlewares, which may have password hashes.
#[must_use]
pub fn cluster_info(state: &State, peers: &[Peer]) -> (u64, u64, Option<Swarm>) {
    let managers =
        state.nodes().filter(|node| peers.iter().any(|peer| peer.node_id == node.id())).count();

    let mut cluster =
        state.cluster().map(|cluster| Swarm { join_tokens: None, ..cluster.api.clone() });
    if let Some(proxy) = cluster.as_mut().and_then(|cluster| cluster.spec.proxy.as_mut()) {
        proxy.middlewares = None;
    }

    (state.node_count() as u64, managers as u64, cluster)
}
