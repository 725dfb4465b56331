//! Turns the outcomes of a probe into the role that a task claims. Does no I/O.
//!
//! For example, a busy primary lets one attempt time out. It keeps its claim, because the nodes
//! would reset all its clients. A promotion counts at once, because the clients wait for it.

use crate::executor::ProbeOutcome;
use std::time::Duration;
use swarm_types::members::MemberRole;
use tokio::time::Instant;

/// A claim ends with the first unanswered attempt after this time without a response.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// A server fails the probe until it listens. If that made it a replica, its first claim would
/// count as a promotion.
const START_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProbedRole {
    /// A previous agent process has probed the task. It may be the primary.
    Forgotten,
    Silent,
    Claimed(MemberRole),
}

pub(super) struct RoleJudge {
    role: ProbedRole,
    failing_since: Option<Instant>,
    silent_since: Option<Instant>,
}

impl RoleJudge {
    pub(super) fn new(role: ProbedRole) -> Self {
        Self { role, failing_since: None, silent_since: None }
    }

    /// `is_starting` holds while the task's health check has no result.
    pub(super) fn record(
        &mut self,
        outcome: &ProbeOutcome,
        is_starting: bool,
        now: Instant,
    ) -> ProbedRole {
        match outcome {
            ProbeOutcome::Passed => *self = Self::new(ProbedRole::Claimed(MemberRole::Primary)),
            ProbeOutcome::Failed => self.record_failure(is_starting, now),
            ProbeOutcome::Unanswered(_) => self.record_silence(now),
            ProbeOutcome::Skipped => self.silent_since = None,
        }
        self.role
    }

    fn record_failure(&mut self, is_starting: bool, now: Instant) {
        self.silent_since = None;

        // One failure may be a time limit within the command.
        let Some(since) = self.failing_since else {
            self.failing_since = Some(now);
            return;
        };

        let has_started = !is_starting && now - since >= START_TIME;
        if has_started || self.role != ProbedRole::Silent {
            self.role = ProbedRole::Claimed(MemberRole::Replica);
        }
    }

    fn record_silence(&mut self, now: Instant) {
        let since = *self.silent_since.get_or_insert(now);

        // The next claim of a replica is a promotion, however long that has taken.
        let is_replica = self.role == ProbedRole::Claimed(MemberRole::Replica);
        if !is_replica && now - since >= SILENCE_MAX {
            self.role = ProbedRole::Silent;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ProbedRole::{Claimed, Forgotten, Silent};

    const PRIMARY: ProbedRole = Claimed(MemberRole::Primary);
    const REPLICA: ProbedRole = Claimed(MemberRole::Replica);

    #[test]
    fn a_claim_begins_at_once_and_ends_only_with_proof() {
        // `+` passes, `-` fails, `s` fails before the first health check, `?` times out, and `_`
        // is skipped.
        for (initial, attempts, expected) in [
            (REPLICA, "+", PRIMARY),
            (PRIMARY, "-+-", PRIMARY),
            (PRIMARY, "--", REPLICA),
            (PRIMARY, "??+??", PRIMARY),
            (PRIMARY, "?____?", PRIMARY),
            (PRIMARY, "???", Silent),
            (REPLICA, "???", REPLICA),
            (Silent, "--", Silent),
            (Silent, "---", REPLICA),
            (Silent, "ssss", Silent),
            (Forgotten, "?-", Forgotten),
            (Forgotten, "--", REPLICA),
        ] {
            let mut judge = RoleJudge::new(initial);
            let mut now = Instant::now();

            for attempt in attempts.chars() {
                let (outcome, milliseconds) = match attempt {
                    '+' => (ProbeOutcome::Passed, 500),
                    '?' => (ProbeOutcome::Unanswered(String::new()), 6000),
                    '_' => (ProbeOutcome::Skipped, 6000),
                    _ => (ProbeOutcome::Failed, 500),
                };
                now += Duration::from_millis(milliseconds);
                judge.record(&outcome, attempt == 's', now);
            }

            assert_eq!(judge.role, expected, "{initial:?} {attempts}");
        }
    }
}
