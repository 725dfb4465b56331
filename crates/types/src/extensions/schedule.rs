//! Defines the labels of a job on a schedule, and its runs as the API shows them.
//!
//! An *occurrence* is a point in time that the schedule names. The planner parses the expression
//! and the time zone, so that only the manager contains the database of time zones.

use crate::{Extensions, NodeId, ServiceSpec, TaskId, TaskState, Timestamp, text_enum::text_enum};
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub const SCHEDULE_LABEL: &str = "swarm.schedule";
pub const TIMEZONE_LABEL: &str = "swarm.schedule.timezone";
pub const OVERLAP_LABEL: &str = "swarm.schedule.overlap";
pub const TIMEOUT_LABEL: &str = "swarm.schedule.timeout";
pub const CATCH_UP_LABEL: &str = "swarm.schedule.catch-up";
pub const SUSPENDED_LABEL: &str = "swarm.schedule.suspended";
pub const SCHEDULE_LABELS: [&str; 6] =
    [SCHEDULE_LABEL, TIMEZONE_LABEL, OVERLAP_LABEL, TIMEOUT_LABEL, CATCH_UP_LABEL, SUSPENDED_LABEL];

/// Bounds the runs of a job that is slower than its schedule. Further occurrences are skipped.
const OVERLAPPING_RUNS_MAX: u64 = 5;
/// A nightly run that hangs ends before the next one.
const TIMEOUT: Duration = Duration::from_secs(12 * 3600);
/// Covers a reboot of the managers, and does not move a nightly run into the day.
const CATCH_UP: Duration = Duration::from_secs(3600);

#[must_use]
pub fn is_scheduled(spec: &ServiceSpec) -> bool {
    spec.labels.contains_key(SCHEDULE_LABEL) && spec.mode.is_job()
}

#[must_use]
pub fn timezone_of(spec: &ServiceSpec) -> &str {
    spec.labels.get(TIMEZONE_LABEL).map_or("UTC", String::as_str)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SchedulePolicy {
    pub overlap: Overlap,
    /// Zero means that a run has no limit.
    pub timeout: Duration,
    /// The age up to which a missed occurrence still starts a run.
    pub catch_up: Duration,
    pub is_suspended: bool,
}

impl Default for SchedulePolicy {
    fn default() -> Self {
        Self { overlap: Overlap::Forbid, timeout: TIMEOUT, catch_up: CATCH_UP, is_suspended: false }
    }
}

impl SchedulePolicy {
    #[must_use]
    pub fn of(spec: &ServiceSpec) -> Self {
        Extensions::parse(&spec.labels).0.schedule
    }

    /// Returns the number of runs that may be active together.
    #[must_use]
    pub fn runs_max(&self) -> u64 {
        if self.overlap == Overlap::Allow { OVERLAPPING_RUNS_MAX } else { 1 }
    }
}

pub(super) fn parse_duration(text: &str) -> Option<Duration> {
    if text == "0" {
        Some(Duration::ZERO)
    } else {
        text.parse::<jiff::SignedDuration>().ok()?.try_into().ok()
    }
}

/// Returns a text such as `1h 30m`.
#[must_use]
pub fn format_duration(span: Duration) -> String {
    format!("{:#}", jiff::SignedDuration::try_from(span).unwrap_or(jiff::SignedDuration::MAX))
}

text_enum! {
    /// Says what a new run does while an earlier one is active.
    #[derive(Default)]
    Overlap as "Overlap" {
        #[default]
        Forbid = "forbid",
        Replace = "replace",
        Allow = "allow",
    }
}

text_enum! {
    #[derive(Default)]
    RunState as "RunState" {
        #[default]
        Running = "running",
        Succeeded = "succeeded",
        Failed = "failed",
        TimedOut = "timed-out",
        Replaced = "replaced",
        Skipped = "skipped",
    }
}

impl RunState {
    #[must_use]
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::TimedOut)
    }
}

/// A run, or the record of consecutive occurrences that were skipped for one reason.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Run {
    /// One more than the `JobIteration` of its tasks. `None` for skipped occurrences.
    pub number: Option<u64>,
    pub state: RunState,
    /// The occurrence, or the first skipped one. `None` if a client has started the run.
    pub scheduled_at: Option<Timestamp>,
    pub started_at: Timestamp,
    pub ended_at: Option<Timestamp>,
    /// Says why the run has not succeeded. It contains no text from a node.
    pub message: String,
    /// The number of skipped occurrences.
    pub skipped: u64,
}

/// The response to `GET /swarm/services/{id}/runs`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ScheduleStatus {
    /// Empty after the removal of the label.
    pub schedule: String,
    pub timezone: String,
    pub suspended: bool,
    pub next_run_at: Option<Timestamp>,
    pub last_success_at: Option<Timestamp>,
    /// Newest first.
    pub runs: Vec<RunStatus>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RunStatus {
    #[serde(flatten)]
    pub run: Run,
    /// Oldest first. Each attempt is a task.
    pub tasks: Vec<RunTask>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RunTask {
    #[serde(rename = "ID")]
    pub id: TaskId,
    #[serde(rename = "NodeID")]
    pub node_id: Option<NodeId>,
    pub state: TaskState,
    /// `None` unless the container has run and ended.
    pub exit_code: Option<i64>,
    pub error: String,
}

/// The response to `POST /swarm/services/{id}/run`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct StartedRun {
    pub number: u64,
}
