//! Decides whether a task that ended or lost its node is restarted, and how long its replacement
//! waits.

use super::{
    predecessor::{running_predecessor, stopping_predecessor},
    stop_cause::StopCause,
};
use crate::{orchestrator::service_pass::ServicePass, slots::SlotKey};
use std::time::Duration;
use swarm_specs::{
    defaults::{FAILURE_HISTORY_MAX, FAILURE_WINDOW},
    predicates::{ended_by_itself, is_live, is_misassigned, task_to_replace},
};
use swarm_state::{NodeFailure, Task};
use swarm_types::{
    Availability, TaskState, Timestamp,
    restart::{RestartRules, RunEnd},
};

/// A starting dockerd gives this code to each container whose process is gone.
const LOST_PROCESS_EXIT_CODE: i64 = 255;

fn policy_allows_restart(rules: &RestartRules, task: &Task) -> bool {
    // `updated_at` comes from the leader's clock. The agent's clock may be wrong.
    let used =
        rules.count_attempts(&task.restarts, task.status.restarts.as_deref(), task.updated_at);
    rules.allows(classify_end(task), used)
}

fn classify_end(task: &Task) -> RunEnd {
    if ended_by_itself(task) {
        RunEnd::of(task.status.state, task.status.cause.as_deref())
    } else {
        RunEnd::Interrupted
    }
}

/// Applies the restart policy of the task's own template.
pub(crate) fn should_restart(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    let template = pass.planning.template(task.spec);
    template.is_none_or(|template| policy_allows_restart(&template.restart, task))
        || is_misassigned(task)
        || is_lost_with_cluster(pass, task)
}

/// A cluster that is restored with its data runs again what ran at the time of the backup.
fn is_lost_with_cluster(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    let state = pass.planning.state;
    if state.backups().settings().is_none() {
        return false;
    }

    let restored_at = state.cluster().and_then(|cluster| cluster.restored_at);
    restored_at.is_some_and(|at| task.created_at < at)
        && !pass.is_job
        && !ended_by_itself(task)
        && !pass.is_node_alive(task.node_id)
}

/// Stops a task that ended or lost its node, and creates a replacement if the policy allows it.
pub(crate) fn restart(pass: &mut ServicePass<'_, '_>, key: SlotKey, task: &Task) {
    let allowed = should_restart(pass, task);
    let tasks = pass.tasks(key);
    let has_successor = tasks
        .iter()
        .any(|t| t.id != task.id && is_live(t) && !t.is_draining() && !pass.is_outdated(t));
    let predecessor = task_to_replace(&tasks, task).map(|old| running_predecessor(old));
    let rolled_back = pass.is_rolled_back(task);

    let cause = if is_live(task) { StopCause::NodeUnavailable } else { StopCause::NoContainer };
    if pass.hold_stop(task, cause) {
        return;
    }

    pass.shut_down(key, task.id, cause, allowed || has_successor);
    if !allowed || has_successor {
        return;
    }

    let now = pass.planning.now;
    let template = pass.template_for(task);
    let caused_by_node = !ended_by_itself(task);
    let node = pass.planning.node(task.node_id);
    let leaves_node = task.node_id.is_some()
        && node.is_none_or(|n| {
            n.api.spec.availability == Availability::Drain || !pass.is_node_alive(Some(n.api.id))
        });
    let delay = if caused_by_node || leaves_node || rolled_back || has_lost_power(pass, task) {
        Duration::ZERO
    } else {
        template.restart.delay
    };

    let predecessor = predecessor.or_else(|| stopping_predecessor(pass, key));
    let same_template = task.spec == pass.service().spec_for(task).template;
    let (restarts, failures) = inherited_history(pass, task);
    // An update waits for the replacement of its task if that task lost its node before it ran. A
    // rollback waits for the replacement of the task that caused it.
    let by_update = rolled_back
        || caused_by_node
            && same_template
            && task.is_part_of_update()
            && task.first_available_at().is_none();
    let move_deadline =
        if task.first_available_at().is_none() { task.moving_until(now) } else { None };

    pass.create(key, |new| {
        new.wait_for(predecessor);
        new.restarts = restarts.into();
        new.failures = failures.into();

        if !delay.is_zero() {
            new.delay_start(now.after(delay));
        }
        if let Some(deadline) = move_deadline {
            new.join_move(deadline);
        }
        if by_update {
            new.join_update();
        }
    });
}

/// Whether the task probably ended with its host: while its node was down, or together with the
/// previous leader, which therefore never declared the node down. A program that exits with the
/// same code skips its restart delay once per election or return.
fn has_lost_power(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    let Some(since) = task.running_since else { return false };
    let container = task.status.container_status.as_ref();
    let has_lost_process =
        container.is_some_and(|container| container.exit_code == LOST_PROCESS_EXIT_CODE);

    let has_node_returned =
        pass.planning.node(task.node_id).is_some_and(|node| since < node.state_since);
    if has_node_returned {
        has_lost_process || task.status.cause.as_ref().is_some_and(|cause| cause.engine_stopped)
    } else {
        has_lost_process && since < pass.planning.leader_since
    }
}

/// Returns the restart and failure history that the task's successor inherits.
pub(crate) fn inherited_history(
    pass: &ServicePass<'_, '_>,
    task: &Task,
) -> (Vec<Timestamp>, Vec<NodeFailure>) {
    let now = pass.planning.now;
    let same_template = task.spec == pass.service().spec_for(task).template;

    let rules = pass.template_for(task).restart;
    let mut restarts = if same_template { task.restarts.to_vec() } else { Vec::new() };
    if same_template && let Some(in_place) = &task.status.restarts {
        restarts.extend(rules.date_attempts(in_place, task.updated_at));
    }
    if classify_end(task).uses_attempt() {
        restarts.push(now);
    }
    keep_newest(&mut restarts, usize::try_from(rules.max_attempts).unwrap_or(usize::MAX));

    let mut failures = if same_template { task.failures.to_vec() } else { Vec::new() };
    failures.retain(|f| now.since(f.at) < FAILURE_WINDOW);
    if let (TaskState::Failed | TaskState::Rejected, Some(node)) = (task.status.state, task.node_id)
    {
        failures.push(NodeFailure { node, at: now });
    }
    keep_newest(&mut failures, FAILURE_HISTORY_MAX);

    (restarts, failures)
}

fn keep_newest<T>(list: &mut Vec<T>, count: usize) {
    let surplus = list.len().saturating_sub(count);
    list.drain(..surplus);
}
