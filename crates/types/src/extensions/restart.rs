//! The settings and the status of restarts in place.
//!
//! For example, Grafana keeps its dashboards in its container, and crashes. With the label
//! `swarm.restart=in-place` its node starts the same container again, so the dashboards survive.
//! The task keeps its id, and its status counts the restart.

use crate::{TaskCause, Timestamp, is_default};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Chooses the [`RestartMode`].
pub const RESTART_LABEL: &str = "swarm.restart";
/// Sets [`RestartSettings::node_wait`].
pub const NODE_WAIT_LABEL: &str = "swarm.restart.wait";

/// Covers the reboot of a server, including the self-test of its firmware.
const DEFAULT_NODE_WAIT: Duration = Duration::from_secs(5 * 60);

/// How a crash is healed while the node has a manager.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RestartMode {
    /// The leader creates a new task, as in Docker.
    #[default]
    Replace,
    /// The node starts the same container again.
    InPlace,
}

impl RestartMode {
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

/// The restarts of a task's container, as its agent reports them. The counts only grow, so a report
/// that replaces an undelivered one hides no restart.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskRestarts {
    /// All restarts, including the one that is under way.
    pub count: u64,
    /// The restarts that used an attempt of the restart policy, because the program exited or
    /// became unhealthy. The others followed a stop of the engine or the host.
    pub attempts: u64,
    /// The container has exited, and does not serve again yet. It waits for its delay, starts, or
    /// has not passed its health check.
    #[serde(skip_serializing_if = "is_default")]
    pub in_progress: bool,
    /// The time of the last exit, by the agent's clock.
    pub exited_at: Timestamp,
    pub exit_code: i64,
    /// The error with which the last exit would have failed the task. Empty if the task would have
    /// completed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub err: String,
    #[serde(skip_serializing_if = "is_default")]
    pub cause: TaskCause,
    /// The task is a sidecar, and last restarted only to rejoin its primary. That is no crash. The
    /// leader sets this field.
    #[serde(skip_serializing_if = "is_default")]
    pub is_rejoin: bool,
}
