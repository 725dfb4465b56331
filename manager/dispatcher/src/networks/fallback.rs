//! Finds the unhealthy tasks whose rows change because of a sibling.
//!
//! For example, `web.1` is unhealthy, and `web.2` crashes. The entry changes only `web.2`, and
//! `web.1` gets the connections from then on.

use std::collections::BTreeMap;
use swarm_state::{Event, State, Task};
use swarm_types::ServiceId;

/// Returns the fallbacks of each service that has lost its last task in service, or has gained its
/// first. `state` is the state after the events.
pub(super) fn switched_fallbacks<'a>(state: &'a State, events: &[Event]) -> Vec<&'a Task> {
    let mut gains = BTreeMap::<ServiceId, i64>::new();
    for event in events {
        for (object, gain) in [(&event.old, -1), (&event.new, 1)] {
            if let Some(task) = object.as_ref().and_then(|object| object.as_task())
                && let Some(service) = task.service_id
                && task.is_in_service()
            {
                *gains.entry(service).or_default() += gain;
            }
        }
    }

    let mut switched = Vec::new();
    for (service, gain) in gains {
        let after = state.count_in_service(service);
        let before = after.saturating_add_signed(-gain);
        let has_fallback = state.task_counts(service).any(|(class, _)| class.is_fallback);

        if has_fallback && (before == 0) != (after == 0) {
            let tasks = state.tasks_of_service(service).map(|task| &**task);
            switched.extend(tasks.filter(|task| task.is_fallback()));
        }
    }
    switched
}
