//! Turns the outcomes of a probe into the role that a task claims. Does no I/O.
//!
//! For example, a busy primary lets one attempt time out. It keeps its claim, because the nodes
//! would reset all its clients. A promotion counts at once, because the clients wait for it.
//!
//! Each new role is a write to the Raft log, and changes the tables of all nodes. So a task whose
//! probe keeps flapping claims nothing, and the doctor reports that its service has no primary.

use crate::executor::ProbeOutcome;
use std::{collections::VecDeque, time::Duration};
use swarm_types::members::MemberRole;
use tokio::time::Instant;

/// A claim ends with the first unanswered attempt after this time without a response.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// A server fails the probe until it listens. If that made it a replica, its first claim would
/// count as a promotion.
const START_TIME: Duration = Duration::from_secs(1);
/// No database promotes one task this often within [`FLAP_WINDOW`].
const PROMPT_CLAIMS_MAX: usize = 10;
const FLAP_WINDOW: Duration = Duration::from_secs(60);
/// A further claim counts once it has lasted this long.
const STEADY_TIME: Duration = Duration::from_secs(5);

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
    /// The starts of the latest claims, the oldest first.
    claim_starts: VecDeque<Instant>,
    /// Differs from `role` while a claim has yet to prove steady.
    reported: ProbedRole,
}

impl RoleJudge {
    pub(super) fn new(role: ProbedRole) -> Self {
        Self {
            role,
            failing_since: None,
            silent_since: None,
            claim_starts: VecDeque::new(),
            reported: role,
        }
    }

    /// `is_starting` holds while the task's health check has no result.
    pub(super) fn record(
        &mut self,
        outcome: &ProbeOutcome,
        is_starting: bool,
        now: Instant,
    ) -> ProbedRole {
        match outcome {
            ProbeOutcome::Passed => self.record_pass(now),
            ProbeOutcome::Failed => self.record_failure(is_starting, now),
            ProbeOutcome::Unanswered(_) => self.record_silence(now),
            ProbeOutcome::Skipped => self.silent_since = None,
        }

        if !self.has_unsteady_claim(now) {
            self.reported = self.role;
        }
        self.reported
    }

    fn record_pass(&mut self, now: Instant) {
        self.failing_since = None;
        self.silent_since = None;
        if self.role == ProbedRole::Claimed(MemberRole::Primary) {
            return;
        }

        self.role = ProbedRole::Claimed(MemberRole::Primary);
        self.claim_starts.retain(|start| now - *start < FLAP_WINDOW);
        self.claim_starts.push_back(now);
    }

    fn has_unsteady_claim(&self, now: Instant) -> bool {
        let is_claiming = self.role == ProbedRole::Claimed(MemberRole::Primary);
        let is_flapping = self.claim_starts.len() > PROMPT_CLAIMS_MAX;
        let is_recent = self.claim_starts.back().is_some_and(|start| now - *start < STEADY_TIME);

        is_claiming && is_flapping && is_recent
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

    #[test]
    fn a_flapping_probe_changes_no_role_until_it_passes_steadily() {
        let mut judge = RoleJudge::new(REPLICA);
        let mut now = Instant::now();
        let mut run = |attempts: &str| {
            let mut roles = Vec::from_iter(attempts.chars().map(|attempt| {
                let has_passed = attempt == '+';
                let outcome = if has_passed { ProbeOutcome::Passed } else { ProbeOutcome::Failed };
                now += Duration::from_millis(500);
                judge.record(&outcome, false, now)
            }));
            roles.dedup();
            roles
        };

        assert_eq!(run(&"+--".repeat(1000)), [PRIMARY, REPLICA].repeat(10));
        assert_eq!(run(&"+-".repeat(6)), [REPLICA, PRIMARY]);

        // After a calm minute, a promotion counts at once again.
        assert_eq!(run(&"-".repeat(120)), [REPLICA]);
        assert_eq!(run("+"), [PRIMARY]);
    }
}
