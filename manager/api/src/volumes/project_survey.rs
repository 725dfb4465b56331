//! Asks all nodes what they have of a Compose project.

use super::list::{ask_each_node, reserve_list};
use crate::Context;
use swarm_access::View;
use swarm_admission::{ApiError, status::ApiResult};
use swarm_deploy::{NewWriters, Surveys, survey_request};
use swarm_nodes::streams::volumes::survey_project;
use swarm_types::{
    ServiceSpec,
    deploy::{StackSpec, SurveyRequest},
};

pub(crate) async fn survey_nodes(
    context: &Context,
    view: &View,
    stack: &str,
    spec: &StackSpec,
) -> ApiResult<Surveys> {
    match survey_request(view, stack, spec) {
        Some(request) => collect_surveys(context, view, &request).await,
        None => Ok(Surveys::new()),
    }
}

/// Refuses the change to `specs` if a project would begin to write data beside another container.
/// Each update and rollback of a client calls this first, because admission cannot wait for a node.
pub(crate) async fn check_new_writers(
    context: &Context,
    view: &View,
    specs: &[&ServiceSpec],
) -> ApiResult<()> {
    let Some(writers) = NewWriters::find(view, specs.iter().copied()) else { return Ok(()) };

    let surveys = collect_surveys(context, view, &writers.to_request(view)).await?;
    match writers.explain_other_writer(view, &surveys) {
        Some(message) => Err(ApiError::failed_precondition(message)),
        None => Ok(()),
    }
}

async fn collect_surveys(
    context: &Context,
    view: &View,
    request: &SurveyRequest,
) -> ApiResult<Surveys> {
    let Some(access) = &context.node_access else {
        return Ok(view
            .state
            .nodes()
            .map(|node| (node.id(), Err("the manager has no streams to the nodes".to_owned())))
            .collect());
    };

    let _reservation =
        if view.principal.is_cluster_admin() { None } else { Some(reserve_list(context, view)?) };
    let surveys =
        ask_each_node(&view.state, |node| survey_project(&access.streams, node, request.clone()))
            .await;

    Ok(surveys
        .into_iter()
        .map(|(node, survey)| (node, survey.map_err(|error| error.to_string())))
        .collect())
}
