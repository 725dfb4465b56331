//! Explains why the failed update of a service with data does not roll back.
//!
//! For example, the image of `db` is missing. The update pauses, but the new version has never run,
//! so it cannot have converted a file.

use crate::failure_policy::{PAUSE_FOR_DATA, pauses_for_data};
use swarm_state::{Service, State, Task};
use swarm_types::TaskState;

/// Holds also for a task that has run, and that the history has dropped.
const PAUSE_WITHOUT_START: &str = "it does not roll back by itself, because the service has data";

/// Returns `None` unless the data of the service is the reason for a pause.
#[must_use]
pub fn explain_data_pause(state: &State, service: &Service) -> Option<&'static str> {
    if !pauses_for_data(state, service) {
        return None;
    }

    let has_new_version_started = state
        .tasks_of_service(service.id)
        .any(|task| task.spec == service.current.template && has_started(task));
    Some(if has_new_version_started { PAUSE_FOR_DATA } else { PAUSE_WITHOUT_START })
}

fn has_started(task: &Task) -> bool {
    use TaskState::{Complete, Failed, Running, Starting};
    task.running_since.is_some()
        || matches!(task.status.state, Starting | Running | Complete | Failed)
}
