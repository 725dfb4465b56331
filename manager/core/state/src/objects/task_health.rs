//! Decides whether a task is *available*, and what it means that one is *unready*. That is a task
//! without a health check that does not listen yet, or a *kept* task, which has
//! `swarm.unhealthy=keep`, whose check does not pass.
//!
//! For example, `etcd.1` passes its check only once it has reached `etcd.2`. Its stored state is
//! `running` from its start, because it has a container with data and ports. While it is unready:
//!
//! - It is not available, and [`Task::is_running`] is false, as during a restart in place.
//! - It is a *fallback*: it gets connections only while no task of its service is in service.
//! - If its check fails for [`UNHEALTHY_GRACE`], that fails each verdict and becomes a problem.
//!   A first start on new data has the timeout of a deployment instead. A missing port has no
//!   such grace, and only the timeout of the start ends the wait for it.

use super::task::Task;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use swarm_types::{TaskStatus, Timestamp};

/// Covers an election, or a first start that outlasts the retries of the check.
pub const UNHEALTHY_GRACE: Duration = Duration::from_secs(60);

/// The times at which the leader learned whether the task is ready, by its own clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HealthTimes {
    first_passed_at: Option<Timestamp>,
    changed_at: Timestamp,
}

impl Task {
    /// Whether the task counts as a working replica: it is desired and not absent, its process
    /// runs, and it is not unready.
    #[must_use]
    pub fn is_available(&self) -> bool {
        self.is_running()
            && !self.status.has_exited()
            && self.effective_desired_state().is_desired()
    }

    /// Returns the time since which the task has been available without a crash or a failed check.
    #[must_use]
    pub fn available_since(&self) -> Option<Timestamp> {
        if !self.is_available() {
            return None;
        }

        let recovered_at = self.health_times.as_ref().map(|times| times.changed_at);
        self.up_since().max(recovered_at)
    }

    /// Returns the time at which the start of the task succeeded, whatever has happened since.
    #[must_use]
    pub fn first_available_at(&self) -> Option<Timestamp> {
        match &self.health_times {
            Some(times) => times.first_passed_at,
            None => self.running_since,
        }
    }

    #[must_use]
    pub fn is_unready(&self) -> bool {
        self.status.is_unready()
    }

    /// Whether the node reports that the container runs, and does not listen yet.
    #[must_use]
    pub fn awaits_port(&self) -> bool {
        self.status.awaits_port() && !self.is_unreported()
    }

    /// Returns the start of the wait for a port, or `None` without such a wait.
    #[must_use]
    pub fn awaits_port_since(&self) -> Option<Timestamp> {
        if !self.awaits_port() {
            return None;
        }

        self.up_since().max(self.health_times.as_ref().map(|times| times.changed_at))
    }

    /// Whether the task has listened on a port. Until it is ready, its predecessor stands for it.
    #[must_use]
    pub fn has_listened(&self) -> bool {
        self.has_listened
    }

    pub fn follow_listener(&mut self) {
        self.has_listened = true;
    }

    /// Whether the task is kept, and its health check has used up its retries.
    #[must_use]
    pub fn is_failing_check(&self) -> bool {
        self.status.is_failing_check()
    }

    /// Whether the task is unready, and has never been ready.
    #[must_use]
    pub fn awaits_first_pass(&self) -> bool {
        self.is_unready() && self.first_available_at().is_none()
    }

    /// Returns the time from which the failing check counts as a failure of the task, or `None` if
    /// the check does not fail. The grace begins at `not_before` at the earliest.
    #[must_use]
    pub fn unhealthy_deadline(&self, not_before: Timestamp) -> Option<Timestamp> {
        if !self.is_failing_check() {
            return None;
        }

        let failed_at = self.health_times.as_ref()?.changed_at;

        // A rollback would stop the first start on new data.
        let grace = match &self.status.container_status {
            Some(container) if self.awaits_first_pass() => {
                UNHEALTHY_GRACE.max(Duration::from_secs(container.first_start_seconds.into()))
            }
            _ => UNHEALTHY_GRACE,
        };
        Some(failed_at.max(not_before).after(grace))
    }

    /// Whether [`Self::unhealthy_deadline`] has passed.
    #[must_use]
    pub fn stays_unhealthy(&self, not_before: Timestamp, now: Timestamp) -> bool {
        self.unhealthy_deadline(not_before).is_some_and(|deadline| deadline <= now)
    }

    /// Whether `old` need not wait any longer for this successor. A check that always fails, for
    /// example because its program is missing, thus blocks no drain. Neither does a wrong port.
    #[must_use]
    pub fn can_take_over_from(&self, old: &Self) -> bool {
        self.is_running()
            || self.is_failing_check() && old.is_failing_check()
            || self.awaits_port() && old.awaits_port()
    }

    /// Must follow the change of the status, and precede that of `running_since`.
    pub(super) fn record_health(&mut self, earlier: &TaskStatus, now: Timestamp) {
        if self.is_running() {
            let listening = self.status.listening.as_ref();
            self.has_listened = listening.is_some_and(|listening| !listening.open.is_empty());
        }

        if self.status.check != earlier.check || self.status.lacks_port() != earlier.lacks_port() {
            let first_passed_at = self.first_available_at();
            self.health_times = Some(Box::new(HealthTimes { first_passed_at, changed_at: now }));
        }

        if self.is_running()
            && let Some(times) = &mut self.health_times
        {
            times.first_passed_at.get_or_insert(now);
        }
    }

    /// Returns the latest of the times that [`Self::correct_health_times`] corrects.
    #[must_use]
    pub fn latest_health_time(&self) -> Option<Timestamp> {
        let times = self.health_times.as_ref()?;
        times.first_passed_at.max(Some(times.changed_at))
    }

    /// Corrects the times of the health, after a leader with a fast clock has written them.
    pub fn correct_health_times(&mut self, correct: impl Fn(Timestamp) -> Timestamp) {
        let Some(times) = &mut self.health_times else { return };

        times.changed_at = correct(times.changed_at);
        times.first_passed_at = times.first_passed_at.map(correct);
    }
}
