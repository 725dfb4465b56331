//! Feeds `manager/core/summary` with the state of this manager, for single requests and for the
//! subscriptions of `port/watch.rs`.
//!
//! Invariants:
//! - All summaries together use at most one thread, which is none of the runtime's. Clients take
//!   turns (`summarizer/work_queue.rs`).
//! - Only clients with equal rights share a [`Snapshot`], and a snapshot exists only while a client
//!   holds it.

pub(crate) mod catalog;
mod events;
mod peers;
mod standalone;
mod subscription;

pub(crate) use subscription::{QueryResult, Subscription};

use crate::{
    Context,
    summarizer::{snapshot::Snapshot, work_queue},
};
use http::StatusCode;
use standalone::list_standalone_containers;
use std::sync::Arc;
use swarm_access::{Principal, View};
use swarm_admission::{
    commit::require_cluster,
    request::ApiRequest,
    resolve,
    status::{ApiResult, json},
};
use swarm_summary::{Parameters, drain};

pub(crate) async fn get(context: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    if request.target == "drain" && request.query.lenient_flag("containers") {
        return preview_drain_with_containers(context, request, view).await;
    }

    let snapshot = take_snapshot(context, &view.principal, view.state.last_change()).await?;
    let name = request.target.clone();
    let query = request.query.clone();
    let work = move |context: &Context, principal: &Principal| {
        catalog::compute(context, principal, &snapshot, &name, query)
    };

    json(StatusCode::OK, &run_in_turn(context, &view.principal, work).await??)
}

/// The preview checks the rights before the node gets a request.
async fn preview_drain_with_containers(
    context: &Context,
    request: &ApiRequest,
    view: &View,
) -> ApiResult {
    let parameters = Parameters::parse(request.query.clone())?;
    let state = view.state.clone();
    let work = move |_: &Context, principal: &Principal| {
        drain::preview(&View { state, principal: principal.clone() }, &parameters)
    };
    let mut preview = run_in_turn(context, &view.principal, work).await??;

    let node = resolve::node(view, request.query.get("node"))?.id();
    let containers = list_standalone_containers(context, view, node).await;
    preview.add_containers(&view.state.hostname(node), containers);
    json(StatusCode::OK, &preview)
}

/// Returns a recent snapshot that includes the change with this log index.
pub(crate) async fn take_snapshot(
    context: &Context,
    principal: &Principal,
    change: u64,
) -> ApiResult<Arc<Snapshot>> {
    let peers = peers::current(context).await;
    run_in_turn(context, principal, move |context, principal| {
        let view = View { state: context.store.state(), principal: principal.clone() };
        context.summarizer.snapshots.get(view, peers, change)
    })
    .await
}

/// Runs `work` on the thread of the summaries.
pub(crate) async fn run_in_turn<T: Send + 'static>(
    context: &Context,
    principal: &Principal,
    work: impl FnOnce(&Context, &Principal) -> T + Send + 'static,
) -> ApiResult<T> {
    let own_context = context.clone();
    let own_principal = principal.clone();
    let lane = work_queue::LaneKey::of(&context.store.state(), principal);
    context.summarizer.queue.run(lane, move || work(&own_context, &own_principal)).await
}
