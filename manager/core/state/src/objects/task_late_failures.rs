//! Remembers the failures of a slot that each ended a long run.
//!
//! For example, a leak kills `web.1` every 320 seconds. The scheduler forgets a failure after five
//! minutes, and the task history may be off, so neither shows that the failure repeats.

use super::task::Task;
use std::time::Duration;
use swarm_types::{TaskState, TaskStatus, Timestamp};

/// A new failure drops those that are older than this.
const HISTORY_WINDOW: Duration = Duration::from_secs(24 * 3600);
/// A new failure drops the oldest one beyond this number.
const HISTORY_MAX: usize = 5;

impl Task {
    /// A failure after a shorter run belongs to a crash loop, or to a start that waits for another
    /// service.
    pub const LONG_RUN: Duration = Duration::from_secs(60);

    /// Returns the leader's times at which the slot's last long runs with this template failed,
    /// oldest first. They span less than a day, and include restarts in place.
    #[must_use]
    pub fn late_failures(&self) -> &[Timestamp] {
        &self.late_failures
    }

    /// Continues the history of the slot's other tasks. Another template begins without one.
    pub fn inherit_late_failures<'a>(&mut self, others: impl Iterator<Item = &'a Self>) {
        let same_template = others.filter(|other| other.spec == self.spec);
        if let Some(newest) = same_template.max_by_key(|other| other.late_failures.last()) {
            self.late_failures.clone_from(&newest.late_failures);
        }
    }

    /// The task must still have its earlier status.
    pub(super) fn record_late_failure(&mut self, reported: &TaskStatus, now: Timestamp) {
        let has_run_long = self.up_since().is_some_and(|since| now.since(since) >= Self::LONG_RUN);
        let had_to_run =
            self.desired_state == TaskState::Running && !self.status.state.is_terminal();
        if !has_run_long || !had_to_run {
            return;
        }

        let crash =
            if reported.restarts_since(&self.status) > 0 { reported.last_crash() } else { None };
        let end = crash.as_ref().unwrap_or(reported);
        // The stop of an engine or a host says nothing about the program.
        let has_engine_stopped = end.cause.as_ref().is_some_and(|cause| cause.engine_stopped);
        if end.state != TaskState::Failed || has_engine_stopped {
            return;
        }

        self.late_failures.retain(|at| now.since(*at) < HISTORY_WINDOW);
        if self.late_failures.len() >= HISTORY_MAX {
            self.late_failures.remove(0);
        }
        self.late_failures.push(now);
    }
}
