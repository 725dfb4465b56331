//! Holds the progress and the runs of a job on a schedule. They are stored beside the spec, so no
//! deployment or rollback changes them.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};
use swarm_types::{
    Timestamp,
    schedule::{Run, RunState},
};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScheduleState {
    /// Only the occurrences after this time become due.
    pub cursor: Timestamp,
    /// The latest series of consecutive occurrences that were due in time. They start no run after
    /// the clock has gone back.
    pub handled: Vec<RangeInclusive<Timestamp>>,
    /// Whether a client has suspended the job. A label can also suspend it.
    pub is_suspended: bool,
    /// The number of the newest run, or zero.
    pub last_number: u64,
    /// Oldest first.
    pub runs: Vec<Run>,
    /// Has an entry for the number of each run in the state `running`.
    pub active: BTreeMap<u64, RunLimits>,
    pub last_success_at: Option<Timestamp>,
    /// Counts the ended runs and the skipped occurrences since the schedule was set.
    pub totals: BTreeMap<RunState, u64>,
}

/// The settings that a run keeps from its start, so that an update neither extends nor ends it.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct RunLimits {
    /// Zero for a global job.
    pub completions: u64,
    /// Zero means no limit.
    pub timeout: Duration,
}

impl ScheduleState {
    #[must_use]
    pub fn run(&self, number: u64) -> Option<&Run> {
        self.runs.iter().find(|run| run.number == Some(number))
    }

    /// Returns the newest run that has succeeded, failed or timed out.
    #[must_use]
    pub fn last_verdict(&self) -> Option<&Run> {
        self.runs.iter().rfind(|run| run.state == RunState::Succeeded || run.state.is_failure())
    }
}
