//! Classifies waiting and restarted tasks for the metrics, the doctor and the clients.

use std::{sync::Arc, time::Duration};
use swarm_specs::predicates::{ended_by_itself, is_desired};
use swarm_state::Task;
use swarm_types::{CauseKind, TaskState, Timestamp, causes::Filter};

/// A task without an error counts as waiting after this time in one state.
pub const SLOW_START: Duration = Duration::from_secs(60);
/// Ten polls of the docker CLI.
const SHOWN_RESTART_MIN: Duration = Duration::from_secs(2);

/// Whether a start takes too long. A task in its desired state waits on purpose, for a restart
/// delay or an update.
#[must_use]
pub fn is_slow_start(task: &Task, now: Timestamp) -> bool {
    let state = task.status.current_state();
    state < TaskState::Running
        && !task.status.is_restarting()
        && !task.is_failing_check()
        && state != task.desired_state
        && now.since(task.updated_at) > SLOW_START
}

/// Returns one of a fixed set of words for a task that should run and does not yet.
#[must_use]
pub fn waiting_reason(task: &Task, now: Timestamp) -> Option<&'static str> {
    let state = task.status.current_state();
    if !is_desired(task) || state >= TaskState::Running {
        return None;
    }

    Some(match task.status.cause_kind() {
        Some(CauseKind::NoNode { filters }) => filters.first().unwrap_or(&Filter::Ready).label(),
        Some(CauseKind::Volume { .. }) => "volume",
        Some(CauseKind::Network) => "network",
        _ if state < TaskState::Assigned => "scheduling",
        _ if task.delayed_until(now).is_some() => "restart_delay",
        _ if state == task.desired_state => "predecessor",
        _ if state < TaskState::Ready => "preparing",
        _ => "starting",
    })
}

/// Returns the task for a client that waits for its service: a restart in place appears to take a
/// minimum time. The docker CLI would miss a restart between two polls, and report a crash loop as
/// converged.
#[must_use]
pub fn prolong_restart(mut task: Arc<Task>, now: Timestamp) -> Arc<Task> {
    let Some(crashed_at) = task.last_crash_at() else { return task };

    // The clock of this manager may be behind the leader's.
    let is_recent = now.since(crashed_at).max(crashed_at.since(now)) < SHOWN_RESTART_MIN;
    if is_recent && let Some(restarts) = &mut Arc::make_mut(&mut task).status.restarts {
        restarts.in_progress = true;
    }
    task
}

/// Counts the restarts in this change of a task, in place or by a successor.
#[must_use]
pub fn count_restarts(old: &Task, new: &Task) -> u64 {
    new.status.restarts_since(&old.status) + u64::from(is_replaced_after_end(old, new))
}

/// Whether this change gives up the slot of a task that ended by itself, so that a successor takes
/// it.
fn is_replaced_after_end(old: &Task, new: &Task) -> bool {
    let is_completed_job = new.job_iteration.is_some() && new.status.state == TaskState::Complete;
    is_desired(old)
        && !is_desired(new)
        && new.has_given_up_slot()
        && ended_by_itself(new)
        && !is_completed_job
}

#[cfg(test)]
mod tests {
    use super::*;
    use TaskState::{Pending, Preparing, Ready, Running, Shutdown, Starting};
    use swarm_types::{SpecId, TaskId};

    #[test]
    fn each_phase_of_a_start_has_its_reason() {
        let now = Timestamp::from_nanos(1);
        let no_node = CauseKind::NoNode { filters: vec![Filter::Resource, Filter::Ready] };
        for (state, desired_state, kind, is_delayed, expected) in [
            (Pending, Running, None, false, Some("scheduling")),
            (Pending, Running, Some(no_node), false, Some("resources")),
            (Pending, Running, Some(CauseKind::Network), false, Some("network")),
            (Ready, Ready, None, true, Some("restart_delay")),
            (Ready, Ready, None, false, Some("predecessor")),
            (Preparing, Running, Some(CauseKind::Other), false, Some("preparing")),
            (Starting, Running, None, false, Some("starting")),
            (Running, Running, None, false, None),
            (Pending, Shutdown, None, false, None),
        ] {
            let mut task = swarm_fixtures::task(
                TaskId::from_random([1; 16]),
                SpecId::from_random([1; 16]),
                now,
            );
            (task.status.state, task.desired_state) = (state, desired_state);
            task.status.edit_cause(|cause| cause.kind = kind);
            if is_delayed {
                task.delay_start(Timestamp::from_nanos(2));
            }
            assert_eq!(waiting_reason(&task, now), expected);
        }
    }
}
