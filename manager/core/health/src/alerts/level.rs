//! Follows how bad a problem is, so that an open alert is sent again when it gets worse.
//!
//! For example, a channel has received "web runs 3 of 4 tasks". "0 of 4" is a higher level, and is
//! sent once it has lasted. After an hour back at "3 of 4", the next outage is news again.

use crate::Problem;
use std::{collections::BTreeMap, time::Duration};
use swarm_state::Notice;
use swarm_types::Severity;

/// A level that returns within this time is not sent again.
const PEAK_MEMORY: Duration = Duration::from_secs(3600);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Level {
    pub(super) severity: Severity,
    pub(super) extent: u32,
}

impl Level {
    /// Each doubling of the failures of one check, such as a second disk, is a further step.
    pub(super) fn of_problem(problem: &Problem) -> Self {
        let of_parts = problem.parts.len().max(1).ilog2();
        Self { severity: problem.severity, extent: problem.extent + of_parts }
    }

    pub(super) fn of_notice(notice: &Notice) -> Self {
        Self { severity: notice.severity, extent: notice.extent }
    }
}

/// The levels of one problem. All times are monotonic.
#[derive(Default)]
pub(super) struct LevelHistory {
    /// The time since which the problem has had at least each level.
    reached_at: BTreeMap<Level, Duration>,
    /// The last time at which each level had lasted.
    lasted_at: BTreeMap<Level, Duration>,
}

impl LevelHistory {
    /// For an open alert whose past is unknown, as after an election.
    pub(super) fn of_notices<'a>(notices: impl Iterator<Item = &'a Notice>, now: Duration) -> Self {
        let lasted_at = notices.map(|notice| (Level::of_notice(notice), now)).collect();
        Self { lasted_at, ..Self::default() }
    }

    /// A level has lasted after `lasting`, so the seconds of a restart hide no later outage.
    pub(super) fn record(&mut self, level: Level, now: Duration, lasting: Duration) {
        let since = self.reached_at.split_off(&level).into_values().min().unwrap_or(now);
        self.reached_at.insert(level, since);

        let lasted = self.reached_at.iter().filter(|(_, since)| now - **since >= lasting);
        self.lasted_at.extend(lasted.map(|(level, _)| (*level, now)));
        self.lasted_at.retain(|_, at| now - *at < PEAK_MEMORY);
    }

    /// Returns the time since which the problem has been worse than `known`.
    pub(super) fn worse_since(&self, known: Level) -> Option<Duration> {
        self.reached_at.iter().find(|(level, _)| **level > known).map(|(_, since)| *since)
    }

    /// Returns the highest level that the problem has now, or that has lasted recently.
    pub(super) fn peak(&self) -> Level {
        self.reached_at.keys().chain(self.lasted_at.keys()).copied().max().unwrap_or_default()
    }
}
