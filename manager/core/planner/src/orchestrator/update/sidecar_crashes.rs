//! Counts the crash of a sidecar against the update of its primary.
//!
//! For example, `web:2` moves the socket that its sidecar `tls` connects to. The new task of `web`
//! runs, and its sidecar exits again and again.

use super::verdict::FailureReason;
use crate::{orchestrator::service_pass::ServicePass, sidecars::sidecar_tasks};
use swarm_specs::{
    predicates::{is_created_by_update, is_live, is_rolling_back, last_end},
    spec_diff::has_current_spec,
};
use swarm_state::{Service, State, Task};
use swarm_types::TaskState;

/// Returns the reason if a sidecar has failed beside `primary`, which is a new task of an update or
/// a canary. The failure counts for as long as the update runs.
pub(super) fn find_sidecar_crash(
    pass: &ServicePass<'_, '_>,
    primary: &Task,
) -> Option<FailureReason> {
    // A sidecar that is broken under both specs must not stop the way back.
    if pass.sidecar_count == 0 || is_rolling_back(&pass.service()) {
        return None;
    }

    // The sidecars end with their primary, whose own end is judged.
    if !is_live(primary) || primary.has_crashed() {
        return None;
    }

    // Only a stored failure has marked the slot of the primary for this pass.
    let state = pass.planning.state;
    let sidecars = sidecar_tasks(pass.planning, primary);
    for task in sidecars.iter().filter_map(|task| state.task(task.id)) {
        let Some(sidecar) = task.service_id.and_then(|id| state.service(id)) else { continue };

        if counts_for_primary(state, sidecar, task) {
            let name = &sidecar.current.spec.name;
            let text = format!("because task {} of its sidecar {name} has failed", task.id);
            return Some(FailureReason::of_task(task, text));
        }
    }

    None
}

fn counts_for_primary(state: &State, sidecar: &Service, task: &Task) -> bool {
    // A sidecar may do its work once, and exit with 0.
    let has_failed = last_end(task).is_some_and(|ended| ended.status.state != TaskState::Complete);

    // An update of the sidecar judges its own tasks first. If it rolls back, the cause is gone.
    has_failed && !is_created_by_update(task, sidecar) && has_current_spec(state, task)
}
