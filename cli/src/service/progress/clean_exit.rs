//! Takes the manager's answer to whether the tasks of a service may exit with 0.
//!
//! The rule is `clean_exit.rs` of the crate `health`. This file guesses only where that answer is
//! missing: in Docker's swarm, and behind a proxy that permits only Docker's paths. A change of
//! the rule needs no change here.

use swarm_types::{
    RestartCondition, Service, Task, TaskState, UpdateState, deploy::ServiceObstacles,
    is_request_label,
};

/// Whether an update has completed with tasks that have run and exited with 0. A job counts its
/// completions instead.
pub(super) fn has_exited_as_intended(
    service: &Service,
    tasks: &[Task],
    obstacles: Option<&ServiceObstacles>,
) -> bool {
    let update_state = service.update_status.as_ref().map(|status| status.state);
    if service.spec.mode.is_job() || update_state != Some(UpdateState::Completed) {
        return false;
    }

    // The last run stands for a task that awaits its restart in place.
    let last_run =
        |task: &Task| task.status.unhealed_crash().unwrap_or_else(|| task.status.clone());
    let has_state = |state| tasks.iter().any(|task| last_run(task).state == state);
    // An update completes without a task that finds no node, if its slot ran nothing before.
    let lacks_node = |task: &Task| {
        task.desired_state.is_desired()
            && task.status.state < TaskState::Assigned
            && !task.status.err.is_empty()
    };
    // A program that `docker stop` has ended has not done its work.
    let is_stopped_by_client =
        |task: &Task| last_run(task).cause.is_some_and(|cause| cause.client_stopped);
    let has_done_work =
        |task: &Task| task.status.has_exited_cleanly() && !is_stopped_by_client(task);

    may_exit(service, obstacles)
        && tasks.iter().any(has_done_work)
        && !has_state(TaskState::Failed)
        && !has_state(TaskState::Rejected)
        && !tasks.iter().any(lacks_node)
}

pub(super) fn may_exit(service: &Service, obstacles: Option<&ServiceObstacles>) -> bool {
    let answer = obstacles.and_then(|obstacles| obstacles.may_exit);
    answer.unwrap_or_else(|| guess_may_exit(service))
}

/// The spec does not show which other services depend on this one.
fn guess_may_exit(service: &Service) -> bool {
    const PERIOD_MIN_NANOS: i64 = 60_000_000_000;
    let policy = service.spec.task_template.restart_policy.as_ref();
    let runs_once_or_periodically = policy.is_some_and(|policy| {
        policy.condition != RestartCondition::Any || policy.delay >= Some(PERIOD_MIN_NANOS)
    });
    let serves_requests = !service.endpoint.ports.is_empty()
        || service.spec.labels.keys().any(|name| is_request_label(name));

    runs_once_or_periodically && !serves_requests
}
