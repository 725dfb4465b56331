//! Tests the replication of entries to a slow or distant follower.

use super::*;
use crate::{call::Msgpack, peer::Transport, raft::replication::proposal::Proposal, store::EncodedBatch};
use axum::{body::Body, response::IntoResponse};
use futures_util::future::BoxFuture;
use http::{Request, Response};
use openraft::{CommittedLeaderId, Entry, EntryPayload, LogId};
use std::sync::atomic::{AtomicUsize, Ordering};
use swarm_rpc::RpcError;
use swarm_state::{Batch, Change, Key};
use swarm_types::{Actor, SpecId, Version};

const HEARTBEAT: Duration = Duration::from_millis(100);
/// The time that the follower needs to read large entries.
const READ_DELAY: Duration = Duration::from_secs(1);

/// Responds to heartbeats at once, and to entries after a delay.
#[derive(Default)]
struct BusyFollower {
    heartbeats: AtomicUsize,
    entries: AtomicUsize,
    /// The position of the request with entries that gets a conflict.
    conflicting_request: Option<usize>,
}

impl Transport for BusyFollower {
    fn send<'a>(&'a self, _addr: &'a str, request: Request<Body>) -> BoxFuture<'a, Result<Response<Body>, RpcError>> {
        Box::pin(async {
            let body = axum::body::to_bytes(request.into_body(), usize::MAX).await.expect("is whole");
            let message: AppendEntriesRequest<TypeConfig> = rmp_serde::from_slice(&body).expect("decodes");
            if message.entries.is_empty() {
                self.heartbeats.fetch_add(1, Ordering::Relaxed);
            } else {
                let position = self.entries.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(READ_DELAY).await;
                if self.conflicting_request == Some(position) {
                    return Ok(Msgpack(Ok::<_, RaftError<u64>>(AppendEntriesResponse::<u64>::Conflict)).into_response());
                }
            }
            Ok(Msgpack(Ok::<_, RaftError<u64>>(AppendEntriesResponse::<u64>::Success)).into_response())
        })
    }

    fn accepts_connections<'a>(&'a self, _addr: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async { true })
    }
}

fn log_id(index: u64) -> LogId<u64> {
    LogId::new(CommittedLeaderId::new(1, 1), index)
}

/// An entry of some hundred kilobytes.
fn large_entry(index: u64) -> Entry<TypeConfig> {
    let delete = |n: u16| Change::Delete { replaces: Version { index: n.into() }, key: Key::Spec(SpecId::from_random([1; 16])) };
    let batch = Batch { by: Actor::Planner, guards: vec![], changes: (0..4000).map(delete).collect() };
    let proposal = Proposal::new(vec![EncodedBatch::new(batch).expect("encodes")]);
    Entry { log_id: log_id(index), payload: EntryPayload::Normal(proposal) }
}

#[tokio::test(start_paused = true)]
async fn slow_large_entries_are_sent_once_while_heartbeats_continue() {
    let follower = Arc::new(BusyFollower::default());
    let peers = Arc::new(Peers::with_transport(Arc::clone(&follower) as Arc<_>));
    let mut network =
        Network { raft_id: 1, peers, pipeline: Arc::default(), vote_requests: VoteRequests::default(), is_paused: Arc::default() };
    let mut client = network.new_client(2, &Member::default()).await;
    let entry = large_entry(5);
    // Imitates openraft, which resends unacknowledged entries.
    loop {
        let message = AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(log_id(4)),
            entries: vec![entry.clone()],
            leader_commit: None,
        };
        let result = tokio::time::timeout(2 * HEARTBEAT, client.append_entries(message, RPCOption::new(HEARTBEAT))).await;
        match result.expect("the leader knows within two heartbeats that the follower lives") {
            Ok(AppendEntriesResponse::Success) => break,
            Ok(AppendEntriesResponse::PartialSuccess(matching)) => assert_eq!(matching, Some(log_id(4))),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(follower.entries.load(Ordering::Relaxed), 1);
    let heartbeats = follower.heartbeats.load(Ordering::Relaxed);
    assert!(heartbeats >= 9, "{heartbeats} heartbeats in a second");
}

/// Appends three entries, and returns the round trips until openraft has all their responses.
async fn count_round_trips(estimate: Duration, conflicting_request: Option<usize>, payload: EntryPayload<TypeConfig>) -> u64 {
    let peers = Arc::new(Peers::with_transport(Arc::new(BusyFollower { conflicting_request, ..BusyFollower::default() })));
    (0..3).for_each(|_| peers.latency().record(&[estimate], 3));
    let mut network =
        Network { raft_id: 1, peers, pipeline: Arc::default(), vote_requests: VoteRequests::default(), is_paused: Arc::default() };
    let mut client = network.new_client(2, &Member::default()).await;
    let vote = Vote::new_committed(1, 1);
    network.pipeline.finish_append(2, vote, Some(log_id(4)), None, &Ok(AppendEntriesResponse::Success));
    let started_at = Instant::now();
    let messages = [5, 6, 7].map(|index| {
        let entries = network.pipeline.send(vote, log_id(index - 1), None, vec![Entry { log_id: log_id(index), payload: payload.clone() }]);
        AppendEntriesRequest { vote, prev_log_id: Some(log_id(index - 1)), entries, leader_commit: None }
    });
    for message in messages {
        let response = client.append_entries(message, RPCOption::new(10 * READ_DELAY)).await;
        assert!(matches!(response, Ok(AppendEntriesResponse::Success)), "{response:?}");
    }
    started_at.elapsed().as_secs() / READ_DELAY.as_secs()
}

#[tokio::test(start_paused = true)]
async fn appends_overlap_only_for_a_member_of_a_distant_quorum() {
    assert_eq!(count_round_trips(READ_DELAY, None, EntryPayload::Blank).await, 1);
    assert_eq!(count_round_trips(Duration::ZERO, None, EntryPayload::Blank).await, 3);
    assert_eq!(count_round_trips(READ_DELAY, None, EntryPayload::Membership(Default::default())).await, 3);
}

#[tokio::test(start_paused = true)]
async fn an_append_that_overtakes_another_is_repeated_without_a_conflict() {
    assert_eq!(count_round_trips(READ_DELAY, Some(2), EntryPayload::Blank).await, 2);
}
