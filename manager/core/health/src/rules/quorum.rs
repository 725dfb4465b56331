//! Lists the services whose maintenance waits for a member.

use crate::{Observations, Problem, repair::Remedy};
use std::time::Duration;
use swarm_state::Service;
use swarm_types::Availability;

/// In every update, a member waits for the start of the one before it.
const HOLD_GRACE: Duration = Duration::from_secs(60);

pub(super) fn check_held_stops(inputs: &Observations<'_>, service: &Service) -> Option<Problem> {
    let state = &inputs.view.state;
    let name = &service.current.spec.name;
    let (task, reason) = state
        .tasks_of_service(service.id)
        .filter_map(|task| Some((task, task.held_stop()?)))
        .min_by_key(|(task, _)| (task.updated_at, task.id))?;

    let title = match task.node_id.and_then(|id| state.node(id)) {
        // The docker CLI has reported a success, and the operator may switch the host off next.
        Some(node) if node.api.spec.availability == Availability::Drain => {
            format!("The drain of {} waits for a member of {name}", node.api.description.hostname)
        }
        _ if inputs.now.since(task.updated_at) < HOLD_GRACE => return None,
        _ => format!("The maintenance of {name} waits for a member"),
    };

    let advice = "Bring the member back, or repeat the command with `--ignore-quorum`.";
    Some(Problem::of_service(
        service,
        task.updated_at,
        title,
        reason,
        advice,
        Remedy::list_tasks(name),
    ))
}
