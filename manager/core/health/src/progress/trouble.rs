//! Says what keeps a service from being ready, and whether that is a failure yet.

use super::{Observation, may_execute};
use crate::{Reason, taken_ports::find_taken_port};
use std::time::Duration;
use swarm_planner::orchestrator::UpdateSettings;
use swarm_routing::has_routing_labels;
use swarm_specs::predicates::is_unschedulable;
use swarm_state::{State, Task};
use swarm_types::{
    CauseKind, RELOAD_LABEL, TaskId, TaskState, Timestamp, causes::Filter, deploy::ProgressCause,
};

/// In this time an agent clears the error of an earlier reload, or repeats a reload that the engine
/// has delayed.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Most programs listen sooner, and their wait is not worth a word.
const PORT_NOTICE: Duration = Duration::from_secs(3);

/// What has gone wrong. The service may still recover.
pub struct Trouble {
    pub cause: ProgressCause,
    pub reason: Reason,
    /// The task whose log may tell more.
    pub task: Option<TaskId>,
}

/// A trouble that waiting does not end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    ReloadFailed,
    NotRestarted,
    Unhealthy,
    /// The time is that of the last crash.
    Crashing(Timestamp),
}

impl Trouble {
    fn without_task(cause: ProgressCause, text: &str, advice: &'static str) -> Self {
        Self { cause, reason: Reason::new(text, advice), task: None }
    }
}

impl Observation<'_> {
    /// Returns `None` if nothing has gone wrong.
    #[must_use]
    pub fn find_trouble(&self, state: &State, now: Timestamp) -> Option<Trouble> {
        if self.is_ready() && self.lacks_primary {
            return Some(Trouble::without_task(
                ProgressCause::NoPrimary,
                "no task passes the probe of swarm.primary",
                "Correct the probe, or initiate the database.",
            ));
        }
        if self.lacks_node {
            let text = "none of its nodes is available";
            let advice = "Start or activate a node.";
            return Some(Trouble::without_task(ProgressCause::NoNode, text, advice));
        }

        if let Some((cause, task)) = self.find_troubled_task(now) {
            let reason = Reason::of_fault(state, task, task.updated_at);
            let has_log = !matches!(
                cause,
                ProgressCause::NoNode | ProgressCause::ApartFromData | ProgressCause::Blocked
            );
            if !reason.text.is_empty() {
                return Some(Trouble { cause, reason, task: has_log.then_some(task.id) });
            }
        }

        let tasks = state.tasks_of_service(self.service.id);
        let held_stop = tasks.filter_map(|task| task.held_stop()).min()?;
        Some(Trouble::without_task(ProgressCause::HeldStop, held_stop, ""))
    }

    /// The first case explains the service best.
    fn find_troubled_task(&self, now: Timestamp) -> Option<(ProgressCause, &Task)> {
        let unready = || self.unready.iter().copied();
        let has_waited =
            |task: &Task| task.awaits_port_since().is_some_and(|at| now.since(at) >= PORT_NOTICE);

        if let Some(task) = self.exhausted.first() {
            return Some((ProgressCause::NotRestarted, task));
        }
        if let Some(task) = unready().find(|task| is_apart_from_data(task)) {
            return Some((ProgressCause::ApartFromData, task));
        }
        if let Some(task) = unready().find(|task| !task.status.err.is_empty()) {
            return Some((classify_error(task), task));
        }
        if let Some(task) = self.unhealthy_task() {
            return Some((ProgressCause::Unhealthy, task));
        }
        // A program that keeps crashing does not listen either.
        if self.crashed_at.is_none()
            && let Some(task) = unready().find(|task| has_waited(task))
        {
            return Some((ProgressCause::NotListening, task));
        }

        Some((ProgressCause::Crashing, self.last_failure.as_deref()?))
    }

    /// The time for a recovery counts from `not_before` at the earliest. During an update its policy
    /// decides how many failures are too many, so the caller does not ask then.
    #[must_use]
    pub fn find_failure(&self, not_before: Timestamp, now: Timestamp) -> Option<Failure> {
        if self.is_ready() {
            return None;
        }

        if self.unready.iter().any(|task| task.status.has_failed_reload()) {
            let is_late = now >= not_before.after(RELOAD_TIMEOUT);
            return if is_late { Some(Failure::ReloadFailed) } else { None };
        }

        // The attempt of a job that is under way may still succeed.
        if self.service.job.is_some() && self.unready.iter().any(|task| is_under_way(task)) {
            return None;
        }

        if !self.exhausted.is_empty() {
            Some(Failure::NotRestarted)
        } else if self.unhealthy_task().is_some_and(|task| task.stays_unhealthy(not_before, now)) {
            Some(Failure::Unhealthy)
        } else {
            self.crashed_at.map(Failure::Crashing)
        }
    }

    /// Returns the time by which the first of the unready tasks must be ready.
    #[must_use]
    pub fn find_start_deadline(&self, not_before: Timestamp) -> Option<Timestamp> {
        let settings = UpdateSettings::of(self.service);
        let not_before = not_before.max(self.progressed_at);
        self.unready.iter().map(|task| settings.start_deadline(task, not_before)).min()
    }

    /// Ask it only when the tasks are ready, because an old task may be the other program.
    #[must_use]
    pub fn find_taken_port(&self, state: &State) -> Option<Trouble> {
        // The doctor names a port that was taken before this change.
        let spec = &self.service.current.spec;
        let has_same_ports = self.service.previous.as_ref().is_some_and(|previous| {
            previous.spec.claimed_ports().eq(spec.claimed_ports())
                && has_routing_labels(&previous.spec.labels) == has_routing_labels(&spec.labels)
        });
        if self.running.is_empty() || has_same_ports {
            return None;
        }

        // A deployment stores the text for all its readers.
        let text = find_taken_port(state, self.service)?.describe_in(state, false);
        Some(Trouble::without_task(ProgressCause::PortTaken, &text, ""))
    }

    /// Whether a new version of a secret or config changes tasks that have run for long.
    #[must_use]
    pub fn reloads(&self) -> bool {
        self.desired > 0 && self.service.current.spec.labels.contains_key(RELOAD_LABEL)
    }
}

/// Only the operator can start such a task.
fn is_apart_from_data(task: &Task) -> bool {
    let cause = CauseKind::Volume { filter: Some(Filter::Constraint) };
    is_unschedulable(task) && task.status.cause_kind() == Some(&cause)
}

fn classify_error(task: &Task) -> ProgressCause {
    if is_unschedulable(task) {
        ProgressCause::NoNode
    } else if task.status.has_failed_reload() {
        ProgressCause::ReloadFailed
    } else if task.status.state.is_terminal() {
        ProgressCause::Crashing
    } else {
        ProgressCause::Blocked
    }
}

/// Without a restart delay, the task of a job is desired to run from its creation. It can then be
/// stopped until its agent reports the start.
#[must_use]
pub fn is_under_way(task: &Task) -> bool {
    may_execute(task)
        && (task.failures.is_empty()
            || task.has_restart_delay()
            || task.status.state >= TaskState::Starting)
}
