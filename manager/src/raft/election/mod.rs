//! Decides when this manager starts an election.
//!
//! openraft 0.9 has one fixed range of election timeouts. If syncing a vote takes longer, each candidate restarts its election before the
//! responses arrive. So this timer replaces openraft's. It adds the sync time of the local disk and the latency of the quorum. It doubles
//! after each election that ended with responses outstanding.
//!
//! Invariants:
//! - A heartbeat that is queued behind a slow write counts, because openraft handles it before it reports the last leader contact.
//! - Fast disks on a LAN get the timeouts of [`super::Tuning`], even after the other managers were down for long.
//! - A candidate that has seen a longer log waits. Otherwise it would keep raising the term above that of the manager that can win.

pub(super) mod clock_check;
pub(super) mod leadership;
pub(super) mod leadership_transfer;
pub(super) mod quorum_check;

use super::RaftNode;
use openraft::{
    ServerState,
    raft::{VoteRequest, VoteResponse},
};
use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{sync::watch, time::Instant};

const DOUBLINGS_MAX: u32 = 4;
/// The candidate syncs its vote, then the other managers sync theirs, then the winner syncs its first entry. A message follows
/// each sync.
const SYNCS_PER_ELECTION: u32 = 3;
/// Timeouts that a candidate waits after it has seen a longer log. The manager with that log needs one election to learn the term and
/// another one to win.
const TIMEOUTS_AFTER_LONGER_LOG: u32 = 4;

/// Observes the vote requests of this manager. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct VoteRequests {
    /// Has one receiver for each request that waits for its response.
    pending: watch::Sender<()>,
    saw_longer_log: Arc<AtomicBool>,
}

impl VoteRequests {
    /// Waits for the response to `request` and passes it on.
    pub(super) async fn observe<E>(
        &self,
        request: &VoteRequest<u64>,
        response: impl Future<Output = Result<VoteResponse<u64>, E>>,
    ) -> Result<VoteResponse<u64>, E> {
        let _pending = self.pending.subscribe();
        let response = response.await?;
        self.saw_longer_log.fetch_or(response.last_log_id > request.last_log_id, Ordering::Relaxed);
        Ok(response)
    }
}

/// How long this manager waits for a leader, or for votes.
#[derive(Debug)]
struct ElectionTimeout {
    range_ms: Range<u64>,
    /// Random for each election, to avoid repeated split votes.
    base: Duration,
    doublings: u32,
    requests: VoteRequests,
}

impl ElectionTimeout {
    fn new(range_ms: Range<u64>, requests: VoteRequests) -> Self {
        Self { base: Duration::from_millis(rand::random_range(range_ms.clone())), range_ms, doublings: 0, requests }
    }

    fn begin_election(&mut self) {
        let saw_longer_log = self.requests.saw_longer_log.swap(false, Ordering::Relaxed);
        let was_too_short = saw_longer_log || self.requests.pending.receiver_count() > 0;
        let doublings = (self.doublings + u32::from(was_too_short)).min(DOUBLINGS_MAX);
        *self = Self { doublings, ..Self::new(self.range_ms.clone(), self.requests.clone()) };
    }

    fn reset(&mut self) {
        self.doublings = 0;
        self.requests.saw_longer_log.store(false, Ordering::Relaxed);
    }

    /// `step_time` is the time for one sync and the delivery of one message.
    fn get(&self, step_time: Duration) -> Duration {
        let timeouts = if self.requests.saw_longer_log.load(Ordering::Relaxed) { TIMEOUTS_AFTER_LONGER_LOG } else { 1 };
        // The random part grows with that time. Otherwise two candidates on slow disks would stay in step.
        let syncs = (SYNCS_PER_ELECTION * step_time).mul_f64(self.base.div_duration_f64(Duration::from_millis(self.range_ms.start)));
        (self.base * 2_u32.pow(self.doublings) + syncs) * timeouts
    }
}

/// Runs until Raft stops.
pub(super) async fn run(node: RaftNode, election_ms: Range<u64>, requests: VoteRequests) {
    // Managers reject vote requests for this long after their last contact with a leader.
    let lease = Duration::from_millis(election_ms.end);
    let mut timeout = ElectionTimeout::new(election_ms, requests);
    let mut roles = node.raft.server_metrics();
    let mut may_campaign = node.may_campaign.subscribe();
    while may_campaign.wait_for(|may_campaign| *may_campaign).await.is_ok() {
        roles.mark_unchanged();
        let observed = node.raft.with_raft_state(|state| {
            let is_only_voter = state.membership_state.effective().voter_ids().take(2).count() == 1;
            (state.server_state, is_only_voter, state.vote_ref().is_committed(), state.vote_last_modified())
        });
        let Ok((role, is_only_voter, has_leader, last_contact)) = observed.await else { return };
        if has_leader {
            timeout.reset();
        }
        let is_eligible = matches!(role, ServerState::Follower | ServerState::Candidate);
        let latency = node.peers.latency();
        let step_time = node.sync_time.average() + latency.round_trip() / 2;
        let wait = match role {
            ServerState::Follower if is_only_voter => Duration::ZERO,
            _ if has_leader => timeout.get(step_time) + lease + latency.margin(),
            _ => timeout.get(step_time),
        };
        let due = last_contact.map_or_else(Instant::now, |last_contact| last_contact + wait);
        if is_eligible && due <= Instant::now() {
            timeout.begin_election();
            if node.raft.trigger().elect().await.is_err() {
                return;
            }
            continue;
        }
        // Both are cancel-safe. The next iteration notices that Raft has stopped.
        tokio::select! {
            () = tokio::time::sleep_until(due), if is_eligible => {}
            _ = roles.changed() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::{CommittedLeaderId, LogId, Vote};
    use std::ops::Range;

    #[track_caller]
    fn assert_within(timeout: &ElectionTimeout, sync_ms: u64, expected_ms: Range<u128>) {
        let timeout = timeout.get(Duration::from_millis(sync_ms));
        assert!(expected_ms.contains(&timeout.as_millis()), "{timeout:?}");
    }

    #[test]
    fn timeouts_grow_with_the_sync_time_and_while_responses_are_late() {
        let requests = VoteRequests::default();
        let mut timeout = ElectionTimeout::new(300..500, requests.clone());
        (0..20).for_each(|_| timeout.begin_election());
        assert_within(&timeout, 0, 300..500);
        assert_within(&timeout, 130, 690..1150);
        let _pending = requests.pending.subscribe();
        timeout.begin_election();
        assert_within(&timeout, 0, 600..1000);
        (0..20).for_each(|_| timeout.begin_election());
        assert_within(&timeout, 0, 4800..8000);
        timeout.reset();
        assert_within(&timeout, 0, 300..500);
    }

    #[tokio::test]
    async fn a_candidate_waits_for_a_manager_with_a_longer_log() {
        let requests = VoteRequests::default();
        let timeout = ElectionTimeout::new(300..500, requests.clone());
        let vote = Vote::new(2, 1);
        let log_end = |index| Some(LogId::new(CommittedLeaderId::new(1, 1), index));
        let refusal = async { Ok::<_, ()>(VoteResponse::new(vote, log_end(8), false)) };
        requests.observe(&VoteRequest::new(vote, log_end(7)), refusal).await.expect("is passed on");
        assert_within(&timeout, 0, 1200..2000);
    }
}
