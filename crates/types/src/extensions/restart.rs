//! The restart policy, and the settings and the permit of restarts in place.
//!
//! For example, Grafana keeps its dashboards in its container, and crashes. With the label
//! `swarm.restart=in-place` its node starts the same container again, so the dashboards survive.
//! The task keeps its id, and its status counts the restart.

use crate::{
    Labels, Nanos, RestartCondition, TaskCause, TaskRestarts, TaskSpec, TaskState, Timestamp,
    is_default,
};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Chooses the [`RestartMode`].
pub const RESTART_LABEL: &str = "swarm.restart";
/// Sets [`RestartSettings::node_wait`].
pub const NODE_WAIT_LABEL: &str = "swarm.restart.wait";

/// Docker's time before a replacement task starts.
pub const DEFAULT_RESTART_DELAY: Duration = Duration::from_secs(5);
/// Bounds the times that a reported count of attempts turns into.
const DATED_ATTEMPTS_MAX: u64 = 1000;
/// Covers the reboot of a server, including the self-test of its firmware.
const DEFAULT_NODE_WAIT: Duration = Duration::from_secs(5 * 60);

/// How a crash is healed while the node has a manager.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestartMode {
    /// The leader creates a new task, as in Docker.
    #[default]
    Replace,
    /// The node starts the same container again.
    InPlace,
}

impl RestartMode {
    /// Returns `None` without a valid label.
    #[must_use]
    pub fn from_label(labels: &Labels) -> Option<Self> {
        Self::parse(labels.get(RESTART_LABEL)?)
    }

    pub(super) fn parse(value: &str) -> Option<Self> {
        match value {
            "replace" => Some(Self::Replace),
            "in-place" => Some(Self::InPlace),
            _ => None,
        }
    }
}

/// The labels of the service as it is now apply to all its tasks, so a change replaces no task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestartSettings {
    pub mode: RestartMode,
    /// How long the only replica of a service that restarts in place waits for a node that is down.
    /// With zero it fails over like any other task.
    pub node_wait: Duration,
}

impl Default for RestartSettings {
    fn default() -> Self {
        Self { mode: RestartMode::default(), node_wait: DEFAULT_NODE_WAIT }
    }
}

/// Lets a node start the container of a task again, within the task's restart policy.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestartPermit {
    #[serde(skip_serializing_if = "is_default")]
    pub mode: RestartMode,
    /// Another node may get a replacement, beside which the task must not run.
    #[serde(skip_serializing_if = "is_default")]
    pub needs_manager: bool,
    /// The attempts that the earlier tasks of the slot have used.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub inherited_attempts: Vec<Timestamp>,
    /// The timestamp of the stored status, if that reports an exit. It proves that a quorum has
    /// stored this report, and that the task still had its slot afterwards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmed_exit: Option<Timestamp>,
    /// An agent that lost its records continues these counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recorded: Option<Box<TaskRestarts>>,
}

/// The ends of a task or of its container that a restart policy distinguishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunEnd {
    Completed,
    Failed,
    /// The node, the engine or the managers ended it. That is no fault of the program.
    Interrupted,
}

impl RunEnd {
    /// `state` and `cause` are those with which the task has ended, or would have.
    #[must_use]
    pub fn of(state: TaskState, cause: Option<&TaskCause>) -> Self {
        match state {
            _ if cause.is_some_and(|cause| cause.engine_stopped) => Self::Interrupted,
            TaskState::Complete => Self::Completed,
            TaskState::Failed | TaskState::Rejected => Self::Failed,
            _ => Self::Interrupted,
        }
    }

    #[must_use]
    pub fn uses_attempt(self) -> bool {
        self != Self::Interrupted
    }
}

/// A restart policy with its defaults filled in. The planner asks it about a replacement, and the
/// agent about a restart in place, so both draw on the same attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestartRules {
    pub condition: RestartCondition,
    pub delay: Duration,
    /// Zero means unlimited.
    pub max_attempts: u64,
    /// Zero means that attempts never expire.
    pub window: Duration,
}

impl RestartRules {
    /// A negative duration counts as unset.
    #[must_use]
    pub fn of(template: &TaskSpec) -> Self {
        let policy = template.restart_policy.clone().unwrap_or_default();
        let duration = |nanos: Nanos| u64::try_from(nanos).ok().map(Duration::from_nanos);

        Self {
            condition: policy.condition,
            delay: policy.delay.and_then(duration).unwrap_or(DEFAULT_RESTART_DELAY),
            max_attempts: policy.max_attempts.unwrap_or(0),
            window: policy.window.and_then(duration).unwrap_or_default(),
        }
    }

    /// The condition `none` forbids a restart even after the loss of a node.
    #[must_use]
    pub fn allows(&self, end: RunEnd, used_attempts: u64) -> bool {
        match (self.condition, end) {
            (RestartCondition::None, _) | (RestartCondition::OnFailure, RunEnd::Completed) => false,
            (_, RunEnd::Interrupted) => true,
            _ => self.max_attempts == 0 || used_attempts < self.max_attempts,
        }
    }

    /// Adds the attempts of the slot's earlier tasks and the task's own restarts in place.
    #[must_use]
    pub fn count_attempts(
        &self,
        inherited: &[Timestamp],
        own: Option<&TaskRestarts>,
        now: Timestamp,
    ) -> u64 {
        let inherited = inherited.iter().filter(|at| self.is_in_window(**at, now)).count() as u64;
        inherited.saturating_add(own.map_or(0, |own| self.count_own_attempts(own)))
    }

    /// A status does not have the times of its attempts, so all get the time `at`.
    #[must_use]
    pub fn date_attempts(&self, own: &TaskRestarts, at: Timestamp) -> Vec<Timestamp> {
        let count = self.count_own_attempts(own).min(self.max_attempts).min(DATED_ATTEMPTS_MAX);
        vec![at; count as usize]
    }

    fn count_own_attempts(&self, own: &TaskRestarts) -> u64 {
        if self.window.is_zero() { own.attempts } else { own.attempts_in_window }
    }

    #[must_use]
    pub fn is_in_window(&self, attempt: Timestamp, now: Timestamp) -> bool {
        self.window.is_zero() || now.since(attempt) < self.window
    }

    /// Returns how many tasks in a row would have failed during these crashes in place. `span` is
    /// the time from the first crash to the last.
    ///
    /// An application that waits for its database crashes three times within a second of the short
    /// backoff. A limit of three failures must leave it as much time as three tasks would have.
    #[must_use]
    pub fn count_as_failures(&self, crashes: u64, span: Duration) -> u64 {
        if crashes < 2 || self.named_delay().is_some() {
            return crashes;
        }

        let run_nanos = span.as_nanos() / u128::from(crashes - 1);
        let successors = span.as_nanos() / (self.delay.as_nanos() + run_nanos);
        u64::try_from(1 + successors).unwrap_or(crashes)
    }

    /// Returns `None` for Docker's default, which the clients write into a spec unasked.
    #[must_use]
    pub fn named_delay(&self) -> Option<Duration> {
        if self.delay == DEFAULT_RESTART_DELAY { None } else { Some(self.delay) }
    }
}
