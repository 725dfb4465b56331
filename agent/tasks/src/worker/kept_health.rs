//! Decides what the agent reports about the health of a task with `swarm.unhealthy=keep`. Performs
//! no I/O.
//!
//! For example, an overloaded task fails its check, loses its requests, passes, and fails again.
//! Each report is a write to the Raft log. So the agent reports a failure at once, and a repeated
//! recovery only after it has lasted.

use crate::executor::Health;
use std::time::Duration;
use swarm_types::CheckState;
use tokio::time::Instant;

/// The delay of a recovery doubles with each relapse. At its maximum a task causes two writes per
/// minute at most.
const DELAY_MIN: Duration = Duration::from_secs(2);
const DELAY_MAX: Duration = Duration::from_secs(60);
/// A failure this long after a recovery is no relapse.
const STABLE_TIME: Duration = Duration::from_secs(600);

/// Returns the next value of the status's `check`.
pub(super) fn judge_check(
    reported: Option<CheckState>,
    health: Health,
    is_new_process: bool,
) -> Option<CheckState> {
    match health {
        Health::Unchecked | Health::Healthy => None,
        Health::Unhealthy | Health::StaleSocket { fails_check: true } => Some(CheckState::Failing),
        Health::Starting if is_new_process => Some(CheckState::Pending),
        // After a pause or the freeze of a backup, the engine has no valid result.
        Health::Starting | Health::StaleSocket { fails_check: false } | Health::MissingFiles => {
            reported
        }
    }
}

/// Stays in memory, so the first recovery after a restart of the agent has no delay.
#[derive(Default)]
pub(super) struct RecoveryDelay {
    delay: Duration,
    recovered_at: Option<Instant>,
    passing_since: Option<Instant>,
}

impl RecoveryDelay {
    pub(super) fn observe(&mut self, health: Health, now: Instant) {
        if health != Health::Unhealthy {
            return;
        }

        self.passing_since = None;
        self.delay = match self.recovered_at.take() {
            Some(at) if now - at < STABLE_TIME => (self.delay * 2).clamp(DELAY_MIN, DELAY_MAX),
            Some(_) => Duration::ZERO,
            None => self.delay,
        };
    }

    /// Returns how much longer the check must pass. After zero the caller reports the recovery.
    pub(super) fn advance_recovery(&mut self, now: Instant) -> Duration {
        let passing_since = *self.passing_since.get_or_insert(now);
        let remaining = self.delay.saturating_sub(now - passing_since);

        if remaining.is_zero() {
            self.recovered_at = Some(now);
        }
        remaining
    }
}
