//! Filters and pages the problems.

use crate::{Page, Parameters, SummaryError};
use swarm_access::View;
use swarm_health::{Problem, merge_nodes};
use swarm_types::access::stack_of;

/// Equal problems of several nodes become one row. The page of a stack shows its deployment in
/// full, so the filter `stack` omits that.
pub fn list(
    view: &View,
    parameters: &Parameters,
    mut problems: Vec<Problem>,
) -> Result<Page<Problem>, SummaryError> {
    let service = parameters.service(view)?.map(|service| service.id);
    let node = parameters.node(view)?.map(|node| node.id());

    problems.retain(|problem| {
        let stack =
            problem.service.and_then(|id| stack_of(&view.state.service(id)?.current.spec.labels));
        parameters.matches_stack(stack)
            && (service.is_none() || service == problem.service)
            && (node.is_none() || node == problem.node)
    });

    Ok(parameters.page(
        merge_nodes(problems).into_iter().filter(|problem| parameters.matches(&problem.title, "")),
    ))
}
