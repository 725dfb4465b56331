//! Runs openraft's storage test suite and a single Raft member on the log.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::common::{Command, Log, Types, open};
use futures_util::{Stream, TryStreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{
    BasicNode, Config, EntryPayload, OptionalSend, Raft, RaftNetworkFactory, RaftNetworkV2,
    RaftSnapshotBuilder, SnapshotMeta, StorageError, StoredMembership,
};
use swarm_raftlog::{LogId, LogStatus, Vote};
use tempfile::TempDir;

type Snapshot = SnapshotOf<Types, ()>;

#[derive(Debug, Clone, Default)]
struct StateMachine {
    applied: Option<LogId>,
    membership: StoredMembershipOf<Types>,
    /// Shared with the builder.
    snapshot: Arc<Mutex<Option<SnapshotMetaOf<Types>>>>,
}

fn snapshot(meta: SnapshotMetaOf<Types>) -> Snapshot {
    Snapshot { meta, snapshot: () }
}

impl RaftSnapshotBuilder<Types> for StateMachine {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let meta =
            SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
        *self.snapshot.lock().unwrap() = Some(meta.clone());
        Ok(snapshot(meta))
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = ();
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembershipOf<Types>)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.applied = Some(entry.log_id);
            if let EntryPayload::Membership(membership) = entry.payload {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        _snapshot: (),
    ) -> io::Result<()> {
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        *self.snapshot.lock().unwrap() = Some(meta.clone());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.snapshot.lock().unwrap().clone().map(snapshot))
    }
}

struct LogBuilder;

impl StoreBuilder<Types, Log, StateMachine, TempDir> for LogBuilder {
    async fn build(&self) -> Result<(TempDir, Log, StateMachine), StorageError<Types>> {
        let dir = tempfile::tempdir().unwrap();
        let log = open(dir.path()).await;
        Ok((dir, log, StateMachine::default()))
    }
}

#[tokio::test]
async fn the_log_passes_the_suite_of_openraft() {
    Suite::test_all(LogBuilder).await.unwrap();
}

struct NoNetwork;

impl RaftNetworkFactory<Types> for NoNetwork {
    type Network = NoNetwork;

    async fn new_client(&mut self, _target: u64, _node: &BasicNode) -> NoNetwork {
        NoNetwork
    }
}

fn unreachable_error() -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(&std::io::Error::other("there are no other members")))
}

impl RaftNetworkV2<Types> for NoNetwork {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        _request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        Err(unreachable_error())
    }

    async fn vote(
        &mut self,
        _request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Err(unreachable_error())
    }

    async fn full_snapshot(
        &mut self,
        _vote: Vote,
        _snapshot: Snapshot,
        _cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let reason = std::io::Error::other("there are no other members");
        Err(StreamingError::Unreachable(Unreachable::new(&reason)))
    }
}

/// Runs a member on `dir` for some writes, stops it, and waits for its database to be closed.
async fn run_member(dir: &Path, writes: u64) -> Option<LogId> {
    let log = open(dir).await;
    let mut status = log.status();
    let config = Arc::new(Config::default().validate().unwrap());
    let raft = Raft::new(1, config, NoNetwork, log, StateMachine::default()).await.unwrap();
    if !raft.is_initialized().await.unwrap() {
        raft.initialize(BTreeMap::from([(1, BasicNode::default())])).await.unwrap();
    }
    let deadline = Some(Duration::from_secs(10));
    let wait = raft.wait(deadline);
    wait.current_leader(1, "alone").await.unwrap();
    let mut last = None;
    for _ in 0..writes {
        let bytes = vec![7; 300];
        last = Some(raft.client_write(Command { bytes }).await.unwrap().log_id);
    }
    raft.shutdown().await.unwrap();
    drop(raft);
    let closed = |status: &LogStatus| matches!(status, LogStatus::Closed(None));
    drop(status.wait_for(closed).await.unwrap());
    last
}

#[tokio::test]
async fn a_member_finds_its_log_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let first = run_member(dir.path(), 100).await.unwrap();
    assert!(first.index > 100);
    let second = run_member(dir.path(), 10).await.unwrap();
    assert!(second.index >= first.index + 10, "{second} continues {first}");
}
