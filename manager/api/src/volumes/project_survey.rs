//! Asks all nodes what they have of a Compose project.

use super::list::{ask_each_node, reserve_list};
use crate::Context;
use swarm_access::View;
use swarm_admission::status::ApiResult;
use swarm_deploy::{Surveys, survey_request};
use swarm_nodes::streams::volumes::survey_project;
use swarm_types::deploy::StackSpec;

pub(crate) async fn survey_nodes(
    context: &Context,
    view: &View,
    stack: &str,
    spec: &StackSpec,
) -> ApiResult<Surveys> {
    let Some(request) = survey_request(view, stack, spec) else { return Ok(Surveys::new()) };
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
