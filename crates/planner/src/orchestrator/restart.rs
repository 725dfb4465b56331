//! Decides whether a task that ended or lost its node is restarted, and how long its replacement waits.

pub(super) mod deferred_stop;

use super::service_pass::ServicePass;
use crate::{
    defaults::FAILURE_WINDOW,
    predicates::{ended_by_itself, is_desired, is_draining, is_live, is_on_node, task_to_replace},
    sidecars::sidecar_tasks,
    slots::SlotKey,
    template::RestartRules,
};
use std::time::Duration;
use swarm_state::{NodeFailure, Predecessor, Task};
use swarm_types::{Availability, RestartCondition, TaskState, Timestamp};

/// The minimum timeout for a predecessor to stop.
const PREDECESSOR_TIMEOUT_MIN: Duration = Duration::from_secs(60);
/// The time after the stop grace period in which the agent kills a task and reports its end.
const KILL_MARGIN: Duration = Duration::from_secs(10);
/// A starting dockerd gives this code to each container whose process is gone.
const LOST_PROCESS_EXIT_CODE: i64 = 255;
/// The length of a slot's failure history. It suffices to detect a node with too many failures.
const FAILURE_HISTORY_MAX: usize = 10;

/// Whether the restart policy allows a replacement. The loss of a node uses no attempt, but the condition `none` forbids a restart even
/// then.
pub(crate) fn policy_allows_restart(rules: &RestartRules, task: &Task) -> bool {
    let by_itself = ended_by_itself(task);
    match rules.condition {
        RestartCondition::None => return false,
        RestartCondition::OnFailure if task.status.state == TaskState::Complete => return false,
        RestartCondition::OnFailure | RestartCondition::Any => {}
    }
    if !by_itself || rules.max_attempts == 0 {
        return true;
    }
    let attempts = if rules.window.is_zero() {
        task.restarts.len()
    } else {
        // `updated_at` comes from the leader's clock. The agent's clock may be wrong.
        task.restarts.iter().filter(|at| task.updated_at.since(**at) < rules.window).count()
    };
    (attempts as u64) < rules.max_attempts
}

/// Applies the restart policy of the task's own template.
pub(crate) fn should_restart(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    pass.planning.template(task.spec).is_none_or(|template| policy_allows_restart(&template.restart, task))
}

/// Stops a task that ended or lost its node, and creates a replacement if the policy allows it.
pub(crate) fn restart(pass: &mut ServicePass<'_, '_>, key: SlotKey, task: &Task) {
    let allowed = should_restart(pass, task);
    let tasks = pass.tasks(key);
    let has_successor = tasks.iter().any(|t| t.id != task.id && is_live(t) && !is_draining(t) && !pass.is_outdated(t));
    let predecessor = task_to_replace(&tasks, task).map(|old| Predecessor { task: old.id, until: Timestamp::default() });
    let rolled_back = pass.is_rolled_back(task);
    pass.stop(key, task.id, allowed || has_successor);
    if !allowed || has_successor {
        return;
    }
    let now = pass.planning.now;
    let template = pass.template_for(task);
    let caused_by_node = !ended_by_itself(task);
    let node = pass.planning.node(task.node_id);
    let leaves_node = task.node_id.is_some()
        && node.is_none_or(|n| n.api.spec.availability == Availability::Drain || !pass.is_node_alive(Some(n.api.id)));
    let delay =
        if caused_by_node || leaves_node || rolled_back || has_lost_power(pass, task) { Duration::ZERO } else { template.restart.delay };
    let predecessor = predecessor.or_else(|| stopping_predecessor(pass, key));
    let same_template = task.spec == pass.service().spec_for(task).template;
    let (restarts, failures) = inherited_history(pass, task);
    // An update waits for the replacement of its task if that task lost its node before it ran. A rollback waits for the replacement of the
    // task that caused it.
    let by_update = rolled_back || caused_by_node && same_template && task.by_update && task.running_since.is_none();
    let drain_deadline = task.drain_deadline.filter(|until| now < *until && task.running_since.is_none());
    pass.create(key, |new| {
        new.drain_deadline = drain_deadline;
        new.start_after = (!delay.is_zero()).then(|| now.after(delay));
        new.predecessor = predecessor.map(Box::new);
        new.restarts = restarts.into();
        new.failures = failures.into();
        new.by_update = by_update;
    });
}

/// Whether the task probably ended together with the previous leader, which therefore never declared its node down. A program that exits
/// with the same code skips its restart delay once per election.
fn has_lost_power(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    task.status.container_status.as_ref().is_some_and(|container| container.exit_code == LOST_PROCESS_EXIT_CODE)
        && task.running_since.is_some_and(|since| since < pass.planning.leader_since)
}

/// Returns the restart and failure history that the task's successor inherits.
pub(crate) fn inherited_history(pass: &ServicePass<'_, '_>, task: &Task) -> (Vec<Timestamp>, Vec<NodeFailure>) {
    let now = pass.planning.now;
    let same_template = task.spec == pass.service().spec_for(task).template;
    let mut restarts = if same_template { task.restarts.to_vec() } else { Vec::new() };
    let mut failures = if same_template { task.failures.to_vec() } else { Vec::new() };
    if ended_by_itself(task) {
        restarts.push(now);
    }
    keep_newest(&mut restarts, usize::try_from(pass.template_for(task).restart.max_attempts).unwrap_or(usize::MAX));
    failures.retain(|f| now.since(f.at) < FAILURE_WINDOW);
    if let (TaskState::Failed | TaskState::Rejected, Some(node)) = (task.status.state, task.node_id) {
        failures.push(NodeFailure { node, at: now });
    }
    keep_newest(&mut failures, FAILURE_HISTORY_MAX);
    (restarts, failures)
}

fn keep_newest<T>(list: &mut Vec<T>, count: usize) {
    let surplus = list.len().saturating_sub(count);
    list.drain(..surplus);
}

/// Returns the task that a new task must wait for: the newest of the slot that is stopping on a live node.
///
/// Docker starts the new task after at most a minute, even during the old task's stop grace period. The planner waits for the whole period,
/// so that a short timeout never gives a volume two writers.
pub(crate) fn stopping_predecessor(pass: &ServicePass<'_, '_>, key: SlotKey) -> Option<Predecessor> {
    let tasks = pass.tasks(key);
    let stopping = tasks.iter().rfind(|t| is_stopping(pass, t))?;
    Some(Predecessor { task: stopping.id, until: pass.planning.now.after(stop_timeout(pass, stopping)) })
}

/// Returns how long a successor waits for the task to stop.
fn stop_timeout(pass: &ServicePass<'_, '_>, task: &Task) -> Duration {
    let grace_of = |task: &Task| pass.planning.template(task.spec).map_or(Duration::ZERO, |t| t.stop_grace);
    // The sidecars stop after the task.
    let grace = grace_of(task).saturating_add(sidecar_tasks(pass.planning, task).iter().map(|t| grace_of(t)).max().unwrap_or_default());
    // The open requests of a routed task get one more period, before the stop signal.
    let periods = if pass.planning.state.proxy().is_some() { 2 } else { 1 };
    PREDECESSOR_TIMEOUT_MIN.max(grace.saturating_mul(periods).saturating_add(KILL_MARGIN))
}

/// Whether the task is being stopped on a node that can report its end.
fn is_stopping(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    !is_desired(task) && is_on_node(task) && pass.is_node_alive(task.node_id) && task.deferred_stop().is_none()
}

/// Returns the time until which the task may be neither started nor replaced, or `None` if it need not wait.
pub(crate) fn waits_until(pass: &ServicePass<'_, '_>, key: SlotKey, task: &Task) -> Option<Timestamp> {
    let now = pass.planning.now;
    if let Some(after) = task.start_after.filter(|after| now < *after) {
        return Some(after);
    }
    let predecessor = task.predecessor().filter(|predecessor| !predecessor.until.is_zero())?;
    let timeout = pass.tasks(key).iter().filter(|t| t.id != task.id && is_stopping(pass, t)).map(|t| stop_timeout(pass, t)).max()?;
    // The agent may have learned of the stop only from this leader.
    Some(predecessor.until.max(pass.planning.leader_since.after(timeout))).filter(|until| now < *until)
}
