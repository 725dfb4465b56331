//! Tests a single-member group: batching, slow learners, and restarts.

use super::{Member, RaftNode, Tuning, TypeConfig, membership::Membership};
use axum::{body::Body, response::IntoResponse};
use futures_util::future::{BoxFuture, join_all};
use http::{Request, Response};
use openraft::async_runtime::WatchReceiver;
use std::{collections::BTreeSet, io::ErrorKind, path::Path, sync::Arc, time::Duration};
use swarm_protocol::{Call as _, MemberStatus, RaftJoinRequest, calls};
use swarm_raftlog::{Keys, LogStatus, RaftLog};
use swarm_rpc::RpcError;
use swarm_state::{Batch, Change, Cluster, Node, Object, State};
use swarm_store::{
    Leadership, ProposeError,
    call::Msgpack,
    peer::{Peers, Transport},
};
use swarm_types::{
    Actor, ClusterId, Config, ConfigId, NodeId, PayloadSpec, Release, ServiceId, SpecId, Timestamp,
    Version, limits::ENTRY_BYTES_MAX,
};
use tokio::sync::watch;

/// Writes that are proposed at once.
const WRITES: u8 = 200;
/// Two entries suffice in theory. A busy machine delays some writes.
const ENTRIES_MAX: usize = 20;

/// At this address, [`StalledPeer`] is older than [`Release::OLDEST_PEER`].
pub(crate) const OUTDATED_ADDR: &str = "outdated:2377";

/// A second manager that responds to probes but accepts no entries.
pub(crate) struct StalledPeer;

impl Transport for StalledPeer {
    fn send<'a>(
        &'a self,
        addr: &'a str,
        request: Request<Body>,
    ) -> BoxFuture<'a, Result<Response<Body>, RpcError>> {
        Box::pin(async move {
            match request.uri().path() {
                calls::GetMemberStatus::PATH if addr == OUTDATED_ADDR => {
                    let version = format!("{}.0", Release::FIRST);
                    Ok(Msgpack(MemberStatus { version, ..member_status() }).into_response())
                }
                calls::GetMemberStatus::PATH => Ok(Msgpack(member_status()).into_response()),
                _ => Err(RpcError::connect(addr, ErrorKind::ConnectionRefused)),
            }
        })
    }

    fn accepts_connections<'a>(&'a self, _addr: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async { true })
    }
}

pub(crate) fn member_status() -> MemberStatus {
    MemberStatus {
        node_id: id(2),
        raft_id: 2,
        has_disk_space: true,
        log_end: None,
        clock: None,
        has_clock_fault: false,
        version: String::new(),
        is_restarting: false,
        instance: 0,
    }
}

fn id(n: u8) -> NodeId {
    NodeId::from_random([n; 16])
}

fn at() -> Timestamp {
    Timestamp::from_nanos(1)
}

pub(crate) async fn leader() -> (tempfile::TempDir, RaftNode) {
    let dir = tempfile::tempdir().expect("a directory");
    let (node, _) = leader_in(dir.path(), &Tuning::default()).await;
    (dir, node)
}

/// Starts a leader in `dir`, and also returns the status of its log.
async fn leader_in(dir: &Path, tuning: &Tuning) -> (RaftNode, watch::Receiver<LogStatus>) {
    let keys = Keys::open(dir, None).expect("keys");
    let log = RaftLog::<TypeConfig>::open(dir, &keys).await.expect("a log");
    let status = log.status();
    let node = RaftNode::open_on(
        log,
        dir,
        &keys,
        1,
        Arc::new(Peers::with_transport(Arc::new(StalledPeer))),
        tuning,
    )
    .await
    .expect("opens");
    node.initialize(Member { node_id: id(1), addr: "one:2377".into() }).await.expect("a group");
    node.store().leadership().wait_for(Leadership::is_own).await.expect("leads");
    (node, status)
}

/// Creates a node with the manager role.
pub(crate) async fn create_node(node: &RaftNode, n: u8) -> Result<Version, ProposeError> {
    let new =
        Node { raft_id: None, manager_addr: None, ..swarm_fixtures::manager(id(n), 0, "", at()) };
    let changes = vec![Change::create(Object::Node(Arc::new(new)))];
    node.store().propose(Batch { by: Actor::Operator, guards: vec![], changes }).await
}

#[tokio::test]
async fn a_member_fails_when_one_of_its_loops_panics() {
    let (_dir, node) = leader().await;
    node.loops.spawn("planner", async { panic!("injected panic") });
    let reason = tokio::time::timeout(Duration::from_secs(10), node.failed()).await;
    assert_eq!(reason.expect("in time"), "the loop \"planner\" ended unexpectedly");
    node.shutdown().await;
}

#[tokio::test]
async fn concurrent_writes_share_entries() {
    let (_dir, node) = leader().await;
    let written = join_all((1..=WRITES).map(|n| create_node(&node, n))).await;
    let entries: BTreeSet<u64> =
        written.into_iter().map(|version| version.expect("stored").index).collect();
    assert!(entries.len() <= ENTRIES_MAX, "{WRITES} writes took {} entries", entries.len());
    node.shutdown().await;
}

#[tokio::test]
async fn an_oversized_batch_is_rejected_without_stopping_raft() {
    let (_dir, node) = leader().await;
    let spec = PayloadSpec {
        name: "large".into(),
        data: vec![0; ENTRY_BYTES_MAX].into(),
        ..PayloadSpec::default()
    };
    let config = Config {
        id: ConfigId::from_random([1; 16]),
        version: Version::default(),
        created_at: at(),
        updated_at: at(),
        spec,
    };
    let batch = Batch {
        by: Actor::Planner,
        guards: vec![],
        changes: vec![Change::create(Object::Config(Arc::new(config)))],
    };
    let refused = node.store().propose(batch).await;
    assert!(matches!(refused, Err(ProposeError::TooLarge(_))), "{refused:?}");
    create_node(&node, 2).await.expect("the leader still leads");
    node.shutdown().await;
}

#[tokio::test]
async fn a_lagging_learner_neither_votes_nor_blocks_writes() {
    let (_dir, node) = leader().await;
    create_node(&node, 2).await.expect("recorded");
    let membership = Membership::new(node.clone());
    let request = RaftJoinRequest { node_id: id(2), raft_id: 2, addr: "two:2377".into() };
    let others = async {
        let mut metrics = node.raft.metrics();
        let is_learner =
            metrics.wait_until(|m| m.membership_config.membership().get_node(&2).is_some());
        is_learner.await.expect("consensus runs");
        tokio::time::timeout(Duration::from_secs(5), create_node(&node, 3))
            .await
            .expect("in time")
            .expect("stored");
        let voters: Vec<u64> = node
            .store()
            .peers()
            .iter()
            .filter(|peer| peer.voter)
            .map(|peer| peer.raft_id)
            .collect();
        assert_eq!(voters, [1]);
    };
    tokio::select! {
        joined = membership.join(&request, at()) => panic!("the learner joined without catching up: {joined:?}"),
        () = others => {}
    }
    node.shutdown().await;
}

#[tokio::test]
async fn many_changes_in_few_bytes_cause_a_snapshot() {
    let dir = tempfile::tempdir().expect("a directory");
    let (node, _) = leader_in(
        dir.path(),
        &Tuning { snapshot_interval_changes: WRITES.into(), ..Tuning::default() },
    )
    .await;
    join_all((1..=WRITES).map(|n| create_node(&node, n))).await;
    let mut metrics = node.raft.metrics();
    let snapshot =
        tokio::time::timeout(Duration::from_secs(60), metrics.wait_until(|m| m.snapshot.is_some()))
            .await;
    drop(snapshot.expect("in time").expect("consensus runs"));
    node.shutdown().await;
}

#[tokio::test]
async fn snapshots_and_purges_follow_the_cluster_spec() {
    let (dir, node) = leader().await;
    let mut api = swarm_fixtures::swarm(swarm_types::ClusterId::from_random([1; 16]), at());
    api.spec.raft = swarm_types::RaftConfig {
        snapshot_interval: 5,
        keep_old_snapshots: Some(1),
        log_entries_for_slow_followers: 2,
        ..api.spec.raft
    };
    let changes = vec![Change::create(Object::Cluster(Arc::new(swarm_state::Cluster::new(
        api,
        String::new(),
    ))))];
    node.store()
        .propose(Batch { by: Actor::Operator, guards: vec![], changes })
        .await
        .expect("stored");
    let mut metrics = node.raft.metrics();
    for round in 0..3 {
        let start = node.store().state().applied();
        for n in 1..=5 {
            create_node(&node, round * 5 + n).await.expect("stored");
        }
        let compacted = metrics.wait_until(|m| {
            m.snapshot
                .zip(m.purged)
                .is_some_and(|(s, purged)| s.index > start && purged.index + 2 == s.index)
        });
        drop(
            tokio::time::timeout(Duration::from_secs(60), compacted)
                .await
                .expect("in time")
                .expect("consensus runs"),
        );
    }
    node.shutdown().await;
    let files = std::fs::read_dir(dir.path().join("snapshots")).expect("a directory").flatten();
    assert_eq!(
        files.filter(|file| file.file_name().to_string_lossy().ends_with("snap")).count(),
        2
    );
}

#[tokio::test]
async fn the_log_is_never_purged_beyond_the_snapshot_on_the_disk() {
    let dir = tempfile::tempdir().expect("a directory");
    let count = |state: &State| state.nodes().count();
    for run in 1..=4 {
        let (node, mut status) = leader_in(dir.path(), &Tuning::default()).await;
        assert_eq!(count(&node.store().state()), usize::from(run) - 1, "in run {run}");
        create_node(&node, run).await.expect("stored");
        if run == 3 {
            node.raft.trigger().snapshot().await.expect("consensus runs");
            let mut metrics = node.raft.metrics();
            metrics
                .wait_until(|m| m.snapshot.is_some_and(|s| Some(s) == m.last_applied))
                .await
                .expect("consensus runs");
        }
        // openraft purges up to what it considers the newest snapshot.
        node.raft.trigger().purge_log(u64::MAX).await.expect("consensus runs");
        // This call returns after the purge.
        node.raft.with_raft_state(|_| ()).await.expect("consensus runs");
        node.shutdown().await;
        drop(node);
        status.wait_for(|s| matches!(s, LogStatus::Closed(_))).await.expect("the log closes");
    }
}

/// No build has this release, and the second manager reports no version.
const FUTURE: Release = Release::new(99, 0);

async fn create_cluster(node: &RaftNode, min_release: Release) -> Result<Version, ProposeError> {
    let api = swarm_fixtures::swarm(ClusterId::from_random([1; 16]), at());
    let cluster = Cluster { min_release: Some(min_release), ..Cluster::new(api, String::new()) };
    let changes = vec![Change::create(Object::Cluster(Arc::new(cluster)))];
    node.store().propose(Batch { by: Actor::Operator, guards: vec![], changes }).await
}

#[tokio::test]
async fn the_version_gate_queries_the_leader_and_the_learners() {
    let (_dir, node) = leader().await;
    create_cluster(&node, Release::FIRST).await.expect("stored");
    node.raft
        .add_learner(2, Member { node_id: id(2), addr: "two:2377".into() }, false)
        .await
        .expect("added");
    let mut service = swarm_fixtures::service(
        ServiceId::from_random([1; 16]),
        "web",
        SpecId::from_random([1; 16]),
        at(),
    );
    Arc::make_mut(&mut service.current.spec)
        .labels
        .insert("swarm.min-release".into(), FUTURE.to_string());
    let changes = vec![Change::create(Object::Service(Arc::new(service)))];
    let error = node
        .store()
        .propose(Batch { by: Actor::Operator, guards: vec![], changes })
        .await
        .expect_err("rejected")
        .to_string();
    assert!(
        error.contains(&format!(
            "{} runs {}, and {} reports no valid version",
            id(1),
            Release::CURRENT,
            id(2)
        )),
        "{error}"
    );
    node.shutdown().await;
}

#[tokio::test]
async fn a_member_stops_when_the_state_needs_a_newer_release() {
    let (_dir, node) = leader().await;
    assert!(create_cluster(&node, FUTURE).await.is_err());
    // The closed log must not hide the reason.
    let mut log = node.log_status.clone();
    let closed = log.wait_for(|status| matches!(status, swarm_raftlog::LogStatus::Closed(_)));
    drop(tokio::time::timeout(Duration::from_secs(90), closed).await.expect("in time"));
    let reason =
        tokio::time::timeout(Duration::from_secs(10), node.failed()).await.expect("in time");
    assert!(
        reason.contains("a newer release wrote this state: install release 99.0 or later"),
        "{reason}"
    );
    assert!(node.store().state().cluster().is_none());
}
