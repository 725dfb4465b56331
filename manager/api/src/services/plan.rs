//! Admits an update and discards it, to learn what it changes.

use crate::{Context, shown_values::hide_unless_requested};
use http::StatusCode;
use swarm_access::View;
use swarm_admission::{
    commit::{check_ownership, hide_other_stacks},
    pipeline::{StatelessSteps as _, plan_write},
    request::ApiRequest,
    services::{UpdateService, data_warnings::describe_forecast},
    stack_policy,
    stacks::staging::Staging,
    status::{ApiResult, json},
};
use swarm_deploy::plan_update;
use swarm_planner::scheduler::preview_placement;

pub(crate) fn plan(context: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    let update = UpdateService::decode(request)?.complete().validate(request)?;
    let mut write = plan_write(&update, &context.committer, view, &request.target)
        .map_err(|error| hide_other_stacks(view, error))?;
    check_ownership(view, &write.changes)?;
    stack_policy::enforce(view, &mut write.changes, write.only_scales)?;

    let mut staging = Staging::new(&context.committer, view, "");
    staging.add(write.guards, write.changes)?;
    let (id, warning) = write.output;
    let mut plan = plan_update(&view.state, staging.view(), id);

    // Admission has the forecast only for a service with local data or a schedule.
    let forecast =
        describe_forecast(preview_placement(staging.state(), &[id])).map(|(_, line)| line);
    plan.warnings
        .extend(forecast.filter(|line| warning.as_ref().is_none_or(|known| !known.contains(line))));
    plan.warnings.extend(warning);

    hide_unless_requested(request, &mut plan.changes)?;
    json(StatusCode::OK, &plan)
}
