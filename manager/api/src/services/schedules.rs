//! Handles the endpoints of jobs on a schedule. The client sends no spec, so these writes restrict
//! no stack.

use crate::Context;
use http::StatusCode;
use swarm_access::View;
use swarm_admission::{
    commit::{WritePlan, commit, require_cluster},
    request::ApiRequest,
    resolve,
    status::{ApiResult, empty, json},
};
use swarm_planner::cron::{RunError, run_job, schedule_status, suspend_job};
use swarm_types::schedule::StartedRun;

pub(crate) fn list_runs(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    let service = resolve::service(view, &request.target)?;
    let mut status = schedule_status(&view.state, service)
        .ok_or_else(|| RunError::NoSchedule(service.current.spec.name.clone()))?;

    for task in status.runs.iter_mut().flat_map(|run| &mut run.tasks) {
        view.redact_error(&mut task.error);
    }
    json(StatusCode::OK, &status)
}

pub(crate) async fn run(context: &Context, request: &ApiRequest) -> ApiResult {
    let plan_write = |view: &View| {
        let (number, change) = run_job(resolve::service(view, &request.target)?, crate::now())?;
        Ok(WritePlan {
            only_scales: true,
            detail: format!("run {number}"),
            ..WritePlan::new(vec![change], StartedRun { number })
        })
    };

    json(StatusCode::OK, &commit(&context.committer, request, plan_write).await?)
}

pub(crate) async fn suspend(context: &Context, request: &ApiRequest, suspends: bool) -> ApiResult {
    let plan_write = |view: &View| {
        let change = suspend_job(resolve::service(view, &request.target)?, suspends, crate::now())?;
        Ok(WritePlan { only_scales: true, ..WritePlan::new(vec![change], ()) })
    };

    commit(&context.committer, request, plan_write).await?;
    Ok(empty(StatusCode::OK))
}
