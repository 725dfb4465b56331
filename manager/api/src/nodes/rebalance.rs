//! Plans, starts, shows and cancels a rebalance. The planner performs its moves.

use crate::{Context, summaries::run_in_turn};
use http::StatusCode;
use swarm_access::View;
use swarm_admission::{
    commit::{WritePlan, commit, linearizable_state, require_cluster},
    request::ApiRequest,
    status::{ApiResult, json},
};
use swarm_planner::rebalance::{RebalancePlan, cancel_rebalance, plan_rebalance, rebalance_status};

pub(crate) fn inspect(_: &Context, _: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    json(StatusCode::OK, &rebalance_status(&view.state))
}

pub(crate) async fn plan(context: &Context, view: &View) -> ApiResult {
    json(StatusCode::OK, &search_moves(context, view).await?.describe(&view.state))
}

pub(crate) async fn start(context: &Context, request: &ApiRequest) -> ApiResult {
    let view = request.authorize(linearizable_state(&context.store).await?)?;
    let plan = search_moves(context, &view).await?;

    let plan_write = |view: &View| {
        let changes = plan.start(&view.state, crate::now())?;
        Ok(WritePlan {
            detail: format!("moves: {}", changes.len()),
            ..WritePlan::new(changes, plan.describe(&view.state))
        })
    };
    json(StatusCode::OK, &commit(&context.committer, request, plan_write).await?)
}

pub(crate) async fn cancel(context: &Context, request: &ApiRequest) -> ApiResult {
    // A deposed leader may lack the rebalance, and would report success without a write.
    linearizable_state(&context.store).await?;

    let plan_write = |view: &View| {
        let changes = cancel_rebalance(&view.state, crate::now());
        Ok(WritePlan { detail: format!("moves: {}", changes.len()), ..WritePlan::new(changes, ()) })
    };
    commit(&context.committer, request, plan_write).await?;

    json(StatusCode::OK, &rebalance_status(&context.store.state()))
}

/// Runs outside the runtime, because a large cluster takes seconds.
async fn search_moves(context: &Context, view: &View) -> ApiResult<RebalancePlan> {
    require_cluster(&view.state)?;
    let state = view.state.clone();
    run_in_turn(context, &view.principal, move |_, _| plan_rebalance(&state)).await
}
