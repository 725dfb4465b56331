//! Answers the questions about a task whose node restarts its container in place.
//!
//! For example, `web.1` exits with 3, and its node starts the same container again. The stored
//! state stays `running`, because states only advance. Two rules make up for that:
//!
//! - A restarting task does not run. Ask [`Task::is_running`] and [`Task::up_since`]. The stored
//!   state only says that the task has a container, with its data and its ports.
//! - A crash counts wherever the end of a task counts. [`Task::last_crash`] presents it as one.
//!
//! A *crash* is any exit that a restart in place follows, also one with 0 or with its engine. Only
//! a sidecar that rejoins its restarted primary has not crashed.

use super::task::Task;
use serde::{Deserialize, Serialize};
use swarm_types::{TaskState, TaskStatus, Timestamp};

/// The times at which the leader learned of a task's crashes, by its own clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CrashTimes {
    first_at: Timestamp,
    last_at: Timestamp,
    /// The start of the run that the last crash ended. `None` if that start had not succeeded.
    ran_since: Option<Timestamp>,
    /// `None` until the task runs again.
    resumed_at: Option<Timestamp>,
}

impl Task {
    /// Whether the container runs now, and passes its health check if it has one.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.status.current_state() == TaskState::Running
    }

    /// Returns the time at which the task began to run after its last crash, or else for the first
    /// time. `None` if it has not done so yet, and while it restarts. It ignores the health of a
    /// kept task.
    #[must_use]
    pub fn up_since(&self) -> Option<Timestamp> {
        match &self.crash_times {
            _ if self.status.is_restarting() => None,
            Some(times) => times.resumed_at,
            None => self.running_since,
        }
    }

    #[must_use]
    pub fn has_crashed(&self) -> bool {
        self.crash_times.is_some()
    }

    #[must_use]
    pub fn first_crash_at(&self) -> Option<Timestamp> {
        Some(self.crash_times.as_ref()?.first_at)
    }

    #[must_use]
    pub fn last_crash_at(&self) -> Option<Timestamp> {
        Some(self.crash_times.as_ref()?.last_at)
    }

    /// Returns the task as it would be if its last crash had ended it. Never store the result.
    #[must_use]
    pub fn last_crash(&self) -> Option<Self> {
        let times = self.crash_times.as_ref()?;
        let mut ended = Self {
            status: self.status.last_crash()?,
            updated_at: times.last_at,
            running_since: times.ran_since,
            crash_times: None,
            ..self.clone()
        };

        // An ended task lists only the failures before its own.
        if ended.status.state == TaskState::Failed {
            ended.failures.pop();
        }
        Some(ended)
    }

    /// Stores the status that the agent reports. `now` is the leader's time.
    pub fn record_status(&mut self, status: TaskStatus, now: Timestamp) {
        self.record_late_failure(&status, now);

        if status.restarts_since(&self.status) > 0 && status.last_crash().is_some() {
            self.crash_times = Some(Box::new(CrashTimes {
                first_at: self.first_crash_at().unwrap_or(now),
                last_at: now,
                ran_since: self.up_since(),
                resumed_at: None,
            }));
        }
        let earlier = std::mem::replace(&mut self.status, status);
        self.updated_at = now;
        self.confirm_status();
        self.record_health(&earlier, now);

        // The report of the first run may have been replaced by that of its crash.
        if self.status.state == TaskState::Running {
            self.running_since.get_or_insert(now);
        }

        if (self.is_running() || self.is_unready())
            && let Some(times) = &mut self.crash_times
        {
            times.resumed_at.get_or_insert(now);
        }
    }

    /// Returns the latest of the times that [`Self::correct_crash_times`] corrects.
    #[must_use]
    pub fn latest_crash_time(&self) -> Option<Timestamp> {
        let of_crashes = self.crash_times.iter().flat_map(|times| {
            [Some(times.first_at), Some(times.last_at), times.ran_since, times.resumed_at]
        });
        of_crashes.flatten().chain(self.late_failures.iter().copied()).max()
    }

    /// Corrects the times of the crashes, after a leader with a fast clock has written them.
    pub fn correct_crash_times(&mut self, correct: impl Fn(Timestamp) -> Timestamp) {
        for at in &mut self.late_failures {
            *at = correct(*at);
        }

        let Some(times) = &mut self.crash_times else { return };

        times.first_at = correct(times.first_at);
        times.last_at = correct(times.last_at);
        times.ran_since = times.ran_since.map(&correct);
        times.resumed_at = times.resumed_at.map(&correct);
    }
}
