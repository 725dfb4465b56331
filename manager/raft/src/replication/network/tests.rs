//! Tests the replication of entries to a slow or distant follower.

use super::*;
use crate::{Entry, Proposal};
use axum::{body::Body, response::IntoResponse};
use futures_util::future::BoxFuture;
use http::{Request, Response};
use openraft::EntryPayload;
use std::sync::atomic::{AtomicUsize, Ordering};
use swarm_raftlog::log_id;
use swarm_rpc::RpcError;
use swarm_state::{Batch, Change, Key};
use swarm_store::{EncodedBatch, call::Msgpack, peer::Transport};
use swarm_types::{Actor, SpecId, Version};
use tokio::time::Instant;

const HEARTBEAT: Duration = Duration::from_millis(100);
const ROUND_TRIP: Duration = Duration::from_secs(1);

#[derive(Default)]
struct SlowFollower {
    requests: AtomicUsize,
    /// The position of the request that gets a conflict.
    conflicting_request: Option<usize>,
}

impl Transport for SlowFollower {
    fn send<'a>(
        &'a self,
        _addr: &'a str,
        _request: Request<Body>,
    ) -> BoxFuture<'a, Result<Response<Body>, RpcError>> {
        Box::pin(async {
            let position = self.requests.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(ROUND_TRIP).await;
            // All releases share this encoding.
            let response =
                if self.conflicting_request == Some(position) { "Conflict" } else { "Success" };
            Ok(Msgpack(serde_json::json!({ "Ok": response })).into_response())
        })
    }

    fn accepts_connections<'a>(&'a self, _addr: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async { true })
    }
}

fn empty_after(index: u64) -> AppendRequest {
    AppendRequest {
        vote: Vote::new_committed(1, 1),
        prev_log_id: Some(log_id(1, 1, index)),
        entries: Vec::new(),
        leader_commit: None,
    }
}

/// Returns one request for each of the entries 5, 6 and 7.
fn three_entries(changes: u16) -> Vec<AppendRequest> {
    let delete = |n: u16| Change::Delete {
        replaces: Version { index: n.into() },
        key: Key::Spec(SpecId::from_random([1; 16])),
    };
    let batch =
        Batch { by: Actor::Operator, guards: vec![], changes: (0..changes).map(delete).collect() };
    let payload =
        EntryPayload::Normal(Proposal::new(vec![EncodedBatch::new(batch).expect("encodes")]));
    let entry = |index| Entry { log_id: log_id(1, 1, index), payload: payload.clone() };
    (5..8)
        .map(|index| AppendRequest { entries: vec![entry(index)], ..empty_after(index - 1) })
        .collect()
}

/// Describes the outcomes, and counts the sent requests and the round trips.
async fn send(
    estimate: Duration,
    conflicting_request: Option<usize>,
    requests: Vec<AppendRequest>,
) -> (String, usize, u64) {
    let follower = Arc::new(SlowFollower { conflicting_request, ..SlowFollower::default() });
    let mut network =
        Network::new(Arc::new(Peers::with_transport(Arc::clone(&follower) as Arc<_>)));
    (0..3).for_each(|_| network.peers.latency().record(&[estimate], 3));
    let mut client = network.new_client(2, &Member::default()).await;
    let started_at = Instant::now();
    let outcomes = client
        .stream_append(futures_util::stream::iter(requests), RPCOption::new(HEARTBEAT))
        .await
        .expect("starts");
    let describe = |outcome: AppendOutcome| {
        outcome
            .expect("a response")
            .map_or("conflict".into(), |id| id.expect("an id").index.to_string())
    };
    let outcomes: Vec<String> = outcomes.map(describe).collect().await;
    (
        outcomes.join(" "),
        follower.requests.load(Ordering::Relaxed),
        started_at.elapsed().as_secs() / ROUND_TRIP.as_secs(),
    )
}

#[tokio::test(start_paused = true)]
async fn heartbeats_continue_while_one_is_pending() {
    let follower = Arc::new(SlowFollower::default());
    let mut network =
        Network::new(Arc::new(Peers::with_transport(Arc::clone(&follower) as Arc<_>)));
    let mut client = network.new_heartbeat_client(2, &Member::default()).await;
    let outcomes = client
        .stream_append(futures_util::stream::iter([empty_after(4)]), RPCOption::new(HEARTBEAT))
        .await;
    assert!(matches!(outcomes.expect("starts").collect::<Vec<_>>().await[..], [Ok(Ok(_))]));
    let heartbeats = follower.requests.load(Ordering::Relaxed);
    assert!(heartbeats >= 9, "{heartbeats} heartbeats in a second");
}

#[tokio::test(start_paused = true)]
async fn only_small_appends_to_a_distant_quorum_overlap() {
    assert_eq!(send(ROUND_TRIP, None, three_entries(1)).await, ("5 6 7".into(), 3, 1));
    assert_eq!(send(Duration::ZERO, None, three_entries(1)).await, ("5 6 7".into(), 3, 3));
    assert_eq!(send(ROUND_TRIP, None, three_entries(20_000)).await, ("5 6 7".into(), 3, 3));
}

#[tokio::test(start_paused = true)]
async fn an_append_that_overtakes_another_ends_the_pipeline_without_a_conflict() {
    assert_eq!(send(ROUND_TRIP, Some(1), three_entries(1)).await.0, "5");
    assert_eq!(send(ROUND_TRIP, Some(0), three_entries(1)[..1].to_vec()).await.0, "conflict");
}

#[tokio::test(start_paused = true)]
async fn a_commit_needs_its_own_request_only_if_no_entries_follow() {
    let requests = [vec![empty_after(4)], three_entries(1), vec![empty_after(7)]].concat();
    assert_eq!(send(Duration::ZERO, None, requests).await.0, "5 6 7 7");
}
