//! Decides when this manager starts an election, and when it may vote.
//!
//! openraft has one fixed range of election timeouts. If syncing a vote takes longer, each
//! candidate restarts its election before the responses arrive. So this timer replaces openraft's.
//! It adds the sync time of the local disk and the latency of the quorum. It doubles after each
//! election that ended with responses outstanding.
//!
//! The lease replaces openraft's too. A leader of openraft rejects writes when its last confirmed
//! message is older than the lease, so half a second would stop distant managers. No read depends
//! on the lease.
//!
//! Invariants:
//! - A heartbeat that is queued behind a slow write counts, because openraft handles it before it
//!   reports the last leader contact.
//! - Fast disks on a LAN get the timeouts of [`super::Tuning`], even after the other managers were
//!   down for long.
//! - A candidate that has seen a longer log waits. Otherwise it would keep raising the term above
//!   that of the manager that can win.
//! - A manager stands for election until its removal is committed. It may have the longest log
//!   (Ongaro, *Consensus*, section 4.2.2).

pub(crate) mod clock_check;
pub(crate) mod leadership_transfer;
pub(crate) mod quorum_check;

use crate::{RaftNode, TypeConfig, vote_requests::VoteRequests};
use openraft::{
    Instant as _, ServerState,
    errors::RaftError,
    raft::{VoteRequest, VoteResponse},
};
use std::{ops::Range, sync::atomic::Ordering, time::Duration};

const DOUBLINGS_MAX: u32 = 4;
/// The candidate syncs its vote, then the other managers sync theirs, then the winner syncs its
/// first entry. A message follows each sync.
const SYNCS_PER_ELECTION: u32 = 3;
/// Timeouts that a candidate waits after it has seen a longer log. The manager with that log needs
/// one election to learn the term and another one to win.
const TIMEOUTS_AFTER_LONGER_LOG: u32 = 4;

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
        Self {
            base: Duration::from_millis(rand::random_range(range_ms.clone())),
            range_ms,
            doublings: 0,
            requests,
        }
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
        let timeouts = if self.requests.saw_longer_log.load(Ordering::Relaxed) {
            TIMEOUTS_AFTER_LONGER_LOG
        } else {
            1
        };

        // The random part grows with that time. Otherwise two candidates on slow disks would stay
        // in step.
        let random_factor = self.base.div_duration_f64(Duration::from_millis(self.range_ms.start));
        let syncs = (SYNCS_PER_ELECTION * step_time).mul_f64(random_factor);
        (self.base * 2_u32.pow(self.doublings) + syncs) * timeouts
    }
}

/// Handles the request of a candidate. openraft ignores its own lease if the request names the
/// current leader as its sponsor.
pub(crate) async fn vote(
    node: &RaftNode,
    request: VoteRequest<TypeConfig>,
) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
    let (own_vote, last_contact) =
        node.raft.with_raft_state(|state| (*state.vote_ref(), state.vote_last_modified())).await?;
    let is_lease_over =
        last_contact.is_none_or(|last_contact| last_contact.elapsed() >= node.lease);

    node.raft
        .vote(VoteRequest {
            leadership_transfer_from: is_lease_over.then_some(own_vote),
            ..request
        })
        .await
}

/// Runs until Raft stops.
pub(crate) async fn run(node: RaftNode, election_ms: Range<u64>, requests: VoteRequests) {
    let raft_id = node.raft_id;
    let mut timeout = ElectionTimeout::new(election_ms, requests);
    let mut roles = node.roles.clone();
    let mut may_campaign = node.may_campaign.subscribe();
    let mut is_suspended_rx = node.is_suspended.subscribe();

    while may_campaign.wait_for(|may_campaign| *may_campaign).await.is_ok() {
        // openraft logs an error for a request after its shutdown.
        if roles.has_changed().is_err() || roles.borrow_and_update().state == ServerState::Shutdown
        {
            return;
        }

        let observed = node.raft.with_raft_state(move |state| {
            let memberships =
                [state.membership_state.effective(), state.membership_state.committed()];
            let is_voter =
                memberships.iter().any(|membership| membership.voter_ids().any(|id| id == raft_id));
            let is_only_voter = state.membership_state.effective().voter_ids().take(2).count() == 1;
            (
                state.server_state,
                is_voter,
                is_only_voter,
                state.vote_ref().is_committed(),
                state.vote_last_modified(),
            )
        });
        let Ok((role, is_voter, is_only_voter, has_leader, last_contact)) = observed.await else {
            return;
        };

        if has_leader {
            timeout.reset();
        }

        // A suspended manager may be the copy of another member's host.
        let is_held_back = *is_suspended_rx.borrow_and_update() && !is_only_voter;
        let is_eligible = is_voter && role != ServerState::Leader && !is_held_back;
        let latency = node.peers.latency();
        let step_time = node.sync_time.average() + latency.round_trip() / 2;
        let wait = match role {
            ServerState::Follower if is_only_voter => Duration::ZERO,
            _ if has_leader => timeout.get(step_time) + node.lease + latency.margin(),
            _ => timeout.get(step_time),
        };
        let remaining = last_contact
            .map_or(Duration::ZERO, |last_contact| wait.saturating_sub(last_contact.elapsed()));

        if is_eligible && remaining.is_zero() {
            timeout.begin_election();
            if node.raft.trigger().elect(false).await.is_err() {
                return;
            }
            continue;
        }

        // All are cancel-safe. The next iteration notices that Raft has stopped.
        tokio::select! {
            () = tokio::time::sleep(remaining), if is_eligible => {}
            _ = roles.changed() => {}
            _ = is_suspended_rx.changed() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Entry, Member, Tuning, replication::network::Network, tests::StalledPeer};
    use axum::{body::Body, response::IntoResponse};
    use futures_util::future::BoxFuture;
    use http::{Request, Response, StatusCode};
    use openraft::{
        EntryPayload, RaftNetworkFactory, RaftNetworkV2,
        network::RPCOption,
        storage::{RaftLogStorage, RaftLogStorageExt},
    };
    use std::{collections::BTreeMap, sync::Arc};
    use swarm_raftlog::{Keys, RaftLog, Vote, log_id};
    use swarm_rpc::RpcError;
    use swarm_store::{
        call::CallError,
        peer::{Peers, Transport},
    };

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
        let log_end = |index| Some(log_id(1, 1, index));
        let refusal = async { Ok::<_, ()>(VoteResponse::new(vote, log_end(8), false)) };
        requests.observe(&VoteRequest::new(vote, log_end(7)), refusal).await.expect("is passed on");
        assert_within(&timeout, 0, 1200..2000);
    }

    struct RejectingPeer;

    impl Transport for RejectingPeer {
        fn send<'a>(
            &'a self,
            _addr: &'a str,
            _request: Request<Body>,
        ) -> BoxFuture<'a, Result<Response<Body>, RpcError>> {
            Box::pin(async {
                Ok(CallError::new(StatusCode::FORBIDDEN, "no longer a manager").into_response())
            })
        }

        fn accepts_connections<'a>(&'a self, _addr: &'a str) -> BoxFuture<'a, bool> {
            Box::pin(async { true })
        }
    }

    #[tokio::test]
    async fn a_candidate_that_has_missed_its_removal_waits_too() {
        let mut network = Network::new(Arc::new(Peers::with_transport(Arc::new(RejectingPeer))));
        let mut client = network.new_client(2, &Member::default()).await;
        client
            .vote(VoteRequest::new(Vote::new(2, 1), None), RPCOption::new(Duration::ZERO))
            .await
            .expect_err("is rejected");
        assert_within(&ElectionTimeout::new(300..500, network.vote_requests), 0, 1200..2000);
    }

    /// Starts member 1 with a vote for `leader`, and with one membership entry for each list of
    /// voters.
    async fn start_member(leader: u64, memberships: &[&[u64]]) -> (tempfile::TempDir, RaftNode) {
        let dir = tempfile::tempdir().expect("a directory");
        let keys = Keys::open(dir.path(), None).expect("keys");
        let mut log = RaftLog::<TypeConfig>::open(dir.path(), &keys).await.expect("opens");
        log.save_vote(&Vote::new_committed(1, leader)).await.expect("is stored");
        for (voters, index) in memberships.iter().zip(0..) {
            let members = BTreeMap::from_iter(voters.iter().map(|id| (*id, Member::default())));
            let entry = Entry {
                log_id: log_id(1, leader, index),
                payload: EntryPayload::Membership(members.into()),
            };
            log.blocking_append([entry]).await.expect("is stored");
        }
        let peers = Arc::new(Peers::with_transport(Arc::new(StalledPeer)));
        let node = RaftNode::open_on(log, dir.path(), &keys, 1, peers, &Tuning::default())
            .await
            .expect("opens");
        (dir, node)
    }

    #[tokio::test]
    async fn a_leader_that_crashed_while_it_removed_itself_stands_for_election() {
        let (_dir, node) = start_member(1, &[&[1, 2], &[2]]).await;
        let mut roles = node.roles.clone();
        let campaign = roles.wait_for(|roles| roles.vote.leader_id.term > 1);
        drop(
            tokio::time::timeout(Duration::from_secs(60), campaign)
                .await
                .expect("in time")
                .expect("consensus runs"),
        );
        node.shutdown().await;
    }

    #[tokio::test]
    async fn only_the_lease_of_the_voter_decides_when_it_votes() {
        let (_dir, node) = start_member(2, &[&[1, 2, 3]]).await;
        node.may_campaign.send_replace(false);
        for (lease, leadership_transfer_from) in
            [(Duration::MAX, Some(Vote::new_committed(1, 2))), (Duration::ZERO, None)]
        {
            let request = VoteRequest {
                vote: Vote::new(2, 3),
                last_log_id: Some(log_id(1, 2, 0)),
                leadership_transfer_from,
            };
            let response =
                vote(&RaftNode { lease, ..node.clone() }, request).await.expect("consensus runs");
            assert_eq!(response.vote_granted, lease.is_zero());
        }
        node.shutdown().await;
    }
}
