//! Decides how long a new task waits for the tasks of its slot that are stopping.

use crate::{orchestrator::service_pass::ServicePass, sidecars::sidecar_tasks, slots::SlotKey};
use std::time::Duration;
use swarm_specs::predicates::{is_desired, is_on_node};
use swarm_state::{Predecessor, Task};
use swarm_types::Timestamp;

/// The minimum timeout for a predecessor to stop.
const PREDECESSOR_TIMEOUT_MIN: Duration = Duration::from_secs(60);
/// The time after the stop grace period in which the agent kills a task and reports its end.
const KILL_MARGIN: Duration = Duration::from_secs(10);

/// Returns the predecessor of a task that prepares while `old` keeps running.
pub(crate) fn running_predecessor(old: &Task) -> Predecessor {
    Predecessor { task: old.id, until: Timestamp::default() }
}

/// Returns the task that a new task must wait for: the newest of the slot that is stopping on a
/// live node.
///
/// Docker starts the new task after at most a minute, even during the old task's stop grace period.
/// The planner waits for the whole period, so that a short timeout never gives a volume two
/// writers.
pub(crate) fn stopping_predecessor(
    pass: &ServicePass<'_, '_>,
    key: SlotKey,
) -> Option<Predecessor> {
    let tasks = pass.tasks(key);
    let stopping = tasks.iter().rfind(|t| is_stopping(pass, t))?;
    Some(Predecessor {
        task: stopping.id,
        until: pass.planning.now.after(stop_timeout(pass, stopping)),
    })
}

/// Returns how long a successor waits for the task to stop.
fn stop_timeout(pass: &ServicePass<'_, '_>, task: &Task) -> Duration {
    let grace_of =
        |task: &Task| pass.planning.template(task.spec).map_or(Duration::ZERO, |t| t.stop_grace);
    // The sidecars stop after the task.
    let sidecars = sidecar_tasks(pass.planning, task);
    let sidecar_grace = sidecars.iter().map(|t| grace_of(t)).max().unwrap_or_default();
    let grace = grace_of(task).saturating_add(sidecar_grace);

    // Hooks and the open requests of a routed task share one more period, before the stop signal.
    let has_hooks = has_stop_hooks(pass, task) || sidecars.iter().any(|t| has_stop_hooks(pass, t));
    let periods = if has_hooks || pass.planning.state.proxy().is_some() { 2 } else { 1 };
    PREDECESSOR_TIMEOUT_MIN.max(grace.saturating_mul(periods).saturating_add(KILL_MARGIN))
}

fn has_stop_hooks(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    let labels = pass.planning.state.task_owner_labels(task);
    labels.is_some_and(|labels| labels.contains_key(swarm_types::hooks::PRE_STOP_LABEL))
}

/// Whether the task is being stopped on a node that can report its end.
fn is_stopping(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    !is_desired(task)
        && is_on_node(task)
        && pass.is_node_alive(task.node_id)
        && task.deferred_stop().is_none()
}

/// Returns the time until which the task may be neither started nor replaced, or `None` if it need
/// not wait.
pub(crate) fn waits_until(
    pass: &ServicePass<'_, '_>,
    key: SlotKey,
    task: &Task,
) -> Option<Timestamp> {
    let now = pass.planning.now;
    if let Some(after) = task.delayed_until(now) {
        return Some(after);
    }

    let deadline = task.predecessor_deadline()?;
    let timeout = pass
        .tasks(key)
        .iter()
        .filter(|t| t.id != task.id && is_stopping(pass, t))
        .map(|t| stop_timeout(pass, t))
        .max()?;

    // The agent may have learned of the stop only from this leader.
    let until = deadline.max(pass.planning.leader_since.after(timeout));
    if now < until { Some(until) } else { None }
}
