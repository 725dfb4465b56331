//! Serves the progress, the history and the source of a stack. The stack of another user and a
//! missing one get the same response.

use super::policies::not_found;
use crate::{Context, shown_values::hide_unless_requested};
use http::StatusCode;
use swarm_access::View;
use swarm_admission::{
    request::{ApiRequest, parse_number},
    status::{ApiResult, json},
};
use swarm_deploy::{diff_revisions, stack_deployment, stack_history, stack_source};
use swarm_summary::stacks::find_stack;

pub(crate) fn deployment(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    let deployment =
        stack_deployment(view, &request.target, parse_number(request, "number")?, crate::now());
    json(StatusCode::OK, &deployment.ok_or_else(|| not_found("deployment of stack", request))?)
}

/// A stack that only Docker's endpoints have deployed has an empty history.
pub(crate) fn list(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    let revisions = stack_history(view, &request.target);
    if revisions.is_empty() {
        find_stack(view, &request.target)?;
    }
    json(StatusCode::OK, &revisions)
}

pub(crate) fn diff(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    let from = parse_number(request, "from")?;
    let to = parse_number(request, "to")?;

    let mut changes = diff_revisions(view, &request.target, from, to)?;
    hide_unless_requested(request, &mut changes)?;
    json(StatusCode::OK, &changes)
}

pub(crate) fn source(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    json(
        StatusCode::OK,
        &stack_source(view, &request.target).ok_or_else(|| not_found("file of stack", request))?,
    )
}
