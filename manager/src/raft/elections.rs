//! When this manager stands for election.
//!
//! openraft 0.9 has one range of election timeouts. Where a vote takes longer to be written, each manager would stand again before the
//! others have answered. So openraft's own timer is off, and this one allows for the time that the disk takes and doubles after each
//! election without a winner.
//!
//! What always holds:
//! - A heartbeat that waits behind a slow write counts: consensus handles it before it says when it last heard of a leader.
//! - Where disks are fast, timeouts are those of [`Tuning`].

use super::{RaftNode, Tuning};
use openraft::ServerState;
use std::time::Duration;
use tokio::time::Instant;

/// The timeout does not double more often than this.
const DOUBLINGS_MAX: u32 = 4;
/// A candidate writes its vote, then the other managers write theirs.
const SYNCS_PER_ELECTION: u32 = 2;

/// How long this manager waits for a leader, or for votes.
#[derive(Debug)]
struct ElectionTimeout {
    range_ms: (u64, u64),
    /// Chosen anew for each election, so that two managers do not stand at the same time again and again.
    chosen: Duration,
    /// Elections since a leader was known.
    elections: u32,
}

impl ElectionTimeout {
    fn new(range_ms: (u64, u64)) -> Self {
        let mut timeout = Self { range_ms, chosen: Duration::ZERO, elections: 0 };
        timeout.choose();
        timeout
    }

    fn choose(&mut self) {
        self.chosen = Duration::from_millis(rand::random_range(self.range_ms.0..self.range_ms.1));
    }

    fn stood(&mut self) {
        self.elections += 1;
        self.choose();
    }

    fn leader_is_known(&mut self) {
        self.elections = 0;
    }

    /// The timeout on a disk that takes `sync_time` for a sync.
    fn get(&self, sync_time: Duration) -> Duration {
        (self.chosen + SYNCS_PER_ELECTION * sync_time) * 2_u32.pow(self.elections.min(DOUBLINGS_MAX))
    }
}

/// Runs until consensus stops.
pub(super) async fn stand_without_leader(node: RaftNode, tuning: Tuning) {
    // The other managers refuse to vote for so long after they heard of a leader.
    let lease = Duration::from_millis(tuning.election_ms.1);
    let mut timeout = ElectionTimeout::new(tuning.election_ms);
    let mut roles = node.raft.server_metrics();
    let mut stands = node.stands.subscribe();
    loop {
        let is_alone = match roles.wait_for(|m| matches!(m.state, ServerState::Follower | ServerState::Candidate)).await {
            Ok(roles) => roles.membership_config.membership().voter_ids().take(2).count() == 1,
            Err(_) => return,
        };
        if stands.wait_for(|stands| *stands).await.is_err() {
            return;
        }
        let heard = node.raft.with_raft_state(|state| (state.vote_ref().is_committed(), state.vote_last_modified()));
        let Ok((has_leader, heard_at)) = heard.await else { return };
        if has_leader {
            timeout.leader_is_known();
        }
        let patience = match (is_alone, timeout.elections) {
            (true, 0) => Duration::ZERO,
            _ => timeout.get(node.sync_time.average()) + if has_leader { lease } else { Duration::ZERO },
        };
        let due = heard_at.map_or_else(Instant::now, |heard_at| heard_at + patience);
        if due > Instant::now() {
            tokio::time::sleep_until(due).await;
            continue;
        }
        if node.raft.trigger().elect().await.is_err() {
            return;
        }
        timeout.stood();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn timeouts_grow_with_elections_that_nobody_wins_and_with_the_time_of_a_sync() {
        let mut timeout = ElectionTimeout::new((300, 500));
        let is_within = |timeout: &ElectionTimeout, sync_time, from, to| {
            let timeout = timeout.get(sync_time);
            assert!((from..to).contains(&timeout), "{timeout:?}");
        };
        is_within(&timeout, Duration::ZERO, ms(300), ms(500));
        is_within(&timeout, ms(130), ms(560), ms(760));
        timeout.stood();
        is_within(&timeout, Duration::ZERO, ms(600), ms(1000));
        (0..20).for_each(|_| timeout.stood());
        is_within(&timeout, Duration::ZERO, ms(4800), ms(8000));
        timeout.leader_is_known();
        is_within(&timeout, Duration::ZERO, ms(300), ms(500));
    }
}
