//! Checks the task statuses that agents report, and turns them into changes.

use crate::orchestrator::replacement::stop::write_rejection;
use std::{collections::BTreeMap, sync::Arc};
use swarm_data::volumes::has_unrecorded_start;
use swarm_specs::defaults::{FAILURE_HISTORY_MAX, FAILURE_WINDOW};
use swarm_state::{Change, Key, NodeFailure, Object, State, Task};
use swarm_types::{
    Actor, CauseKind, NodeId, Resources, TaskCause, TaskId, TaskRestarts, TaskState, TaskStatus,
    Timestamp,
    anonymous_volumes::{VOLUMES_PER_SLOT_MAX, is_keepable_target},
};

/// A higher count of restarts is stored as this one, so that sums of reported counts do not
/// overflow. One restart per second reaches it after a century.
const RESTARTS_MAX: u64 = 1 << 32;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct ReportOutcome {
    /// Propose as `Actor::Agent`. Holds at most one change per task.
    pub changes: Vec<Change>,
    /// The reports that can never be stored. The agent need not repeat them.
    pub refused: Vec<(TaskId, ReportError)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReportError {
    #[error("the task is not known")]
    Unknown,
    #[error("the task is on another node")]
    ForeignTask,
    #[error("the task is {stored} already and cannot become {reported}")]
    Backward { stored: TaskState, reported: TaskState },
}

/// Records the task statuses that `node` reports. The last report of each task wins. An unchanged
/// status causes no change.
#[must_use]
pub fn record_statuses(
    state: &State,
    node: NodeId,
    reports: &[(TaskId, TaskStatus)],
    now: Timestamp,
) -> ReportOutcome {
    let newest: BTreeMap<TaskId, &TaskStatus> =
        reports.iter().map(|(id, status)| (*id, status)).collect();

    let mut recorded = ReportOutcome::default();
    for (id, status) in newest {
        match record(state, node, id, status, now) {
            Ok(None) => {}
            // The next pass would delete the task, so its last status needs no write of its own.
            Ok(Some(task)) if can_be_deleted(state, &task) => {
                recorded
                    .changes
                    .push(Change::Delete { replaces: task.version, key: Key::Task(id) });
            }
            Ok(Some(task)) => recorded.changes.push(Change::update(Object::Task(Arc::new(task)))),
            Err(error) => recorded.refused.push((id, error)),
        }
    }

    recorded
}

/// The last status of a removed task may be the only sign that it has written a new volume.
fn can_be_deleted(state: &State, task: &Task) -> bool {
    task.desired_state >= TaskState::Remove
        && task.status.state.is_terminal()
        && !has_unrecorded_start(state, task)
}

fn record(
    state: &State,
    node: NodeId,
    id: TaskId,
    status: &TaskStatus,
    now: Timestamp,
) -> Result<Option<Task>, ReportError> {
    let stored = state.task(id).ok_or(ReportError::Unknown)?;
    if stored.node_id != Some(node) {
        return Err(ReportError::ForeignTask);
    }

    let status = bounded_status(status.clone(), state, stored);
    let from = stored.status.state;
    let to = status.state;
    if from == to && (stored.status == status || is_overtaken(&status, &stored.status)) {
        // A task that has outlived the restore of the swarm has nothing new to report.
        if stored.is_unreported() {
            return Ok(Some(Task::clone(stored).with(Task::confirm_status)));
        }
        return Ok(None);
    }

    // An agent may add details to an ended task, unless the planner ended it.
    let by_managers = from > TaskState::Remove
        || from == TaskState::Rejected && stored.status.container_status.is_none();
    let is_allowed = if from == to {
        !by_managers && from >= TaskState::Assigned
    } else {
        from.allows(to, Actor::Agent)
    };
    if !is_allowed {
        return Err(ReportError::Backward { stored: from, reported: to });
    }

    let mut task = (**stored).clone();
    task.record_status(status, now);
    task.rank_claim(&stored.status, state);
    record_failures(&mut task, &stored.status, NodeFailure { node, at: now });

    // The agent does not know that the task was shut down. After a reboot it would report a
    // failure.
    if to.is_terminal() && task.release_stop() {
        task.status.state = TaskState::Shutdown;
        task.status.message = "shutdown".into();
        task.status.clear_error();
    }

    if to == TaskState::Shutdown && task.is_unfit() {
        write_rejection(&mut task, now);
    }

    Ok(Some(task))
}

/// Whether the report precedes the stored one. The manager of an earlier session may deliver the
/// report of a crash after that of the restart, which would leave the task out of service.
fn is_overtaken(reported: &TaskStatus, stored: &TaskStatus) -> bool {
    let position = |status: &TaskStatus| (status.restart_count(), !status.is_restarting());

    // The agent dates each change of the health after the stored status, which its assignment has.
    let has_other_health = reported.check != stored.check || reported.listening != stored.listening;
    if position(reported) == position(stored) && has_other_health {
        return reported.timestamp < stored.timestamp && !reported.has_exited();
    }

    // An agent that has lost its records also reports a lower count, but with a later time.
    position(reported) < position(stored) && reported.timestamp < stored.timestamp
}

/// Adds the new crashes to the failure history of the slot, as a successor would inherit them.
fn record_failures(task: &mut Task, earlier: &TaskStatus, failure: NodeFailure) {
    let crashes = task.status.restarts_since(earlier);
    let has_failed = task.status.last_crash().is_some_and(|crash| crash.state == TaskState::Failed);
    if crashes == 0 || !has_failed {
        return;
    }

    task.failures.retain(|old| failure.at.since(old.at) < FAILURE_WINDOW);
    for _ in (0..crashes).take(FAILURE_HISTORY_MAX) {
        if task.failures.len() >= FAILURE_HISTORY_MAX {
            task.failures.remove(0);
        }
        task.failures.push(failure);
    }
}

/// Limits the size of a reported status: truncates its texts, and keeps no more ports than the task
/// publishes.
#[must_use]
pub fn bounded_status(mut status: TaskStatus, state: &State, task: &Task) -> TaskStatus {
    status.truncate_texts();
    if let Some(container) = &mut status.container_status {
        container.slot_volume_targets.retain(|target| is_keepable_target(target));
        container.slot_volume_targets.truncate(VOLUMES_PER_SLOT_MAX);
    }

    // A primary that still waits for its sidecars is no fallback.
    if status.state != TaskState::Running {
        status.check = None;
        status.listening = None;
    }
    if let Some(listening) = &mut status.listening {
        listening.truncate();
    }

    status.edit_cause(drop_planner_facts);

    status.restarts = status.restarts.filter(|restarts| restarts.count > 0);
    if let Some(restarts) = &mut status.restarts {
        restarts.count = restarts.count.min(RESTARTS_MAX);
        restarts.attempts = restarts.attempts.min(restarts.count);
        drop_planner_facts(&mut restarts.cause);
        restarts.is_rejoin = is_rejoin(restarts, task);
    }

    let published = state
        .spec(task.spec)
        .and_then(|spec| spec.endpoint.as_ref())
        .map_or(0, |endpoint| endpoint.ports.len());
    let ports = &mut status.port_status.ports;
    ports.truncate(published);
    ports.iter_mut().for_each(|port| port.name.clear());

    status
}

/// Only the planner knows of a shortage, and why a task has no node or has lost it.
fn drop_planner_facts(cause: &mut TaskCause) {
    cause.shortage = Resources::default();
    if let Some(kind) = &mut cause.kind
        && (kind.precedes_assignment() || *kind == CauseKind::Unfit)
    {
        *kind = CauseKind::Other;
    }
}

/// A sidecar that follows its primary reports a restart without an error, and uses no attempt.
fn is_rejoin(reported: &TaskRestarts, task: &Task) -> bool {
    if task.primary().is_none() || !reported.err.is_empty() {
        return false;
    }

    match &task.status.restarts {
        Some(stored) if stored.count == reported.count => stored.is_rejoin,
        Some(stored) => stored.attempts == reported.attempts,
        None => reported.attempts == 0,
    }
}
