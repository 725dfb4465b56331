//! Defines [`RaftNode`], the handle to the running Raft member.

use super::{
    Member, Raft, TypeConfig, clock_check, compaction, elections,
    leadership::{leadership_of, watch_leadership},
    leadership_transfer,
    network::Network,
    pipeline::{Pipeline, PipelinedLog},
    proposer::Proposer,
    single_flight::SingleFlight,
    state_machine::{LoadError, StateMachine, save},
};
use crate::{
    blocking,
    disk_space::{DiskFull, DiskSpace, WriteClass},
    loops::Loops,
    peer::Peers,
    store::{Leadership, Log, LogFuture, Peer, ProposeError, Publisher, ReadError, Store},
};
use futures_util::future::BoxFuture;
use http::StatusCode;
use openraft::{
    Config, RaftMetrics, ServerState, Snapshot, SnapshotPolicy, StorageError, Vote,
    error::{CheckIsLeaderError, Fatal, RaftError},
    raft::SnapshotResponse,
    storage::{RaftLogReader, RaftLogStorage, RaftStateMachine},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroUsize,
    path::Path,
    sync::Arc,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};
use swarm_pki::ClockFault;
use swarm_protocol::{ReadIndexRequest, paths};
use swarm_raftlog::{Keys, LogError, LogStatus, LogUsage, RaftLog, SnapshotError, SnapshotStore, SyncTime};
use swarm_rpc::RpcError;
use swarm_state::Batch;
use swarm_types::Version;
use tokio::sync::{Notify, watch};

/// A proposal or a linearizable read fails after this time without a quorum.
pub const QUORUM_TIMEOUT: Duration = Duration::from_secs(8);
/// A learner that lags by at most this many entries becomes a voter.
const CATCH_UP_LAG_MAX: u64 = 100;
/// The longest delay before a failed read-index request is retried.
const READ_INDEX_RETRY: Duration = Duration::from_millis(100);

/// The defaults suit a LAN. A failover takes the lease (`election_ms.1`) plus a random election timeout, about 0.9 s. They caused no
/// spurious elections on a loaded machine.
#[derive(Debug, Clone)]
pub struct Tuning {
    /// The heartbeat interval, and the time after which an append is resent.
    pub heartbeat_ms: u64,
    /// A follower without a heartbeat for a random time in this range stands for election.
    pub election_ms: (u64, u64),
    /// Log entries between two snapshots.
    pub snapshot_interval: u64,
    /// Log bytes between two snapshots. The size of the newest snapshot applies if it is larger, so that snapshots never cause more writes
    /// than the log.
    pub snapshot_interval_bytes: u64,
    /// Entries kept behind a snapshot for slow followers.
    pub entries_for_slow_followers: u64,
    /// Limits the bytes of those entries. Slower followers receive the snapshot.
    pub bytes_for_slow_followers: u64,
    /// Older snapshots kept.
    pub old_snapshots: u64,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            heartbeat_ms: 100,
            election_ms: (300, 500),
            snapshot_interval: 10_000,
            snapshot_interval_bytes: 64 << 20,
            entries_for_slow_followers: 500,
            bytes_for_slow_followers: 32 << 20,
            old_snapshots: 0,
        }
    }
}

/// Raft could not be started.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("could not open the log")]
    Log(#[from] LogError),
    #[error("could not open the snapshots")]
    Snapshots(#[from] SnapshotError),
    #[error("could not load the state")]
    Load(#[from] LoadError),
    /// The member cannot be restored from its own disk.
    #[error("the log begins at {purged} but the newest snapshot ends at {snapshot}")]
    Gap { purged: u64, snapshot: u64 },
    #[error("could not start consensus: {0}")]
    Raft(String),
}

/// A running member.
#[derive(Clone)]
pub struct RaftNode {
    pub raft: Raft,
    pub raft_id: u64,
    /// Connections to the other managers.
    pub peers: Arc<Peers>,
    pub(super) store: Store,
    pub(super) reads: Arc<ReadIndexQuery>,
    log_status: watch::Receiver<LogStatus>,
    /// Signals that another manager reports this member as removed.
    pub(super) removal_hint: Arc<Notify>,
    /// Whether Raft messages are rejected until the membership check after a restart finishes.
    pub(super) is_suspended: Arc<AtomicBool>,
    pub disk_space: DiskSpace,
    pub(super) snapshots: Arc<SnapshotStore<TypeConfig>>,
    pub(super) log_usage: LogUsage,
    /// The loops that support openraft.
    pub(super) loops: Loops,
    pub(super) sync_time: SyncTime,
    /// Whether this member starts an election when there is no leader.
    pub(super) may_campaign: Arc<watch::Sender<bool>>,
    /// Whether this leader rejects reads and writes to let another manager win an election.
    pub(super) is_transferring: Arc<AtomicBool>,
    clock_fault: watch::Receiver<Option<ClockFault>>,
    /// The size of the last received snapshot if it did not fit on the disk, otherwise zero.
    rejected_snapshot_bytes: Arc<AtomicU64>,
}

impl RaftNode {
    /// Opens the state in `dir` and starts Raft. The member participates once it is initialized or added to a group.
    pub async fn open(dir: &Path, keys: &Keys, raft_id: u64, peers: Arc<Peers>, tuning: &Tuning) -> Result<Self, OpenError> {
        let log = RaftLog::<TypeConfig>::open(dir, keys).await?;
        Self::open_on(log, dir, keys, raft_id, peers, tuning).await
    }

    /// Like [`open`](Self::open), with a log that the caller opened. Snapshots are in `dir`.
    pub fn open_on<'a>(
        log: RaftLog<TypeConfig>,
        dir: &'a Path,
        keys: &'a Keys,
        raft_id: u64,
        peers: Arc<Peers>,
        tuning: &'a Tuning,
    ) -> BoxFuture<'a, Result<Self, OpenError>> {
        // Without the box each crate that calls this compiles openraft again.
        Box::pin(Self::start(log, dir, keys, raft_id, peers, tuning))
    }

    async fn start(
        mut log: RaftLog<TypeConfig>,
        dir: &Path,
        keys: &Keys,
        raft_id: u64,
        peers: Arc<Peers>,
        tuning: &Tuning,
    ) -> Result<Self, OpenError> {
        let keep = usize::try_from(tuning.old_snapshots).unwrap_or(usize::MAX).saturating_add(1);
        let keep = NonZeroUsize::new(keep).unwrap_or(NonZeroUsize::MIN);
        let snapshots = Arc::new(SnapshotStore::open(dir, keys, keep)?);
        let disk_space = DiskSpace::new(dir);
        let (log_status, log_usage, sync_time) = (log.status(), log.usage(), log.sync_time());
        let machine = match load_machine(Arc::clone(&snapshots), &disk_space, &mut log).await {
            Ok(machine) => machine,
            Err(error) => {
                // The caller may reopen the directory at once, so the log must be closed first.
                let mut status = log.status();
                drop(log);
                let _ = status.wait_for(|s| matches!(s, LogStatus::Closed(_))).await;
                return Err(error);
            }
        };
        let publisher = machine.publisher();
        let config = Config {
            cluster_name: "swarm".into(),
            heartbeat_interval: tuning.heartbeat_ms,
            election_timeout_min: tuning.election_ms.0,
            election_timeout_max: tuning.election_ms.1,
            install_snapshot_timeout: 5_000,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(tuning.snapshot_interval.max(1)),
            max_in_snapshot_log_to_keep: tuning.entries_for_slow_followers,
            // The log then keeps at most twice this many entries before the snapshot.
            purge_batch_size: tuning.entries_for_slow_followers.clamp(1, 2_000),
            max_payload_entries: 64,
            replication_lag_threshold: CATCH_UP_LAG_MAX,
            // The `elections` module has its own timer.
            enable_elect: false,
            ..Config::default()
        };
        let config = config.validate().map_err(|e| OpenError::Raft(e.to_string()))?;
        let pipeline = Pipeline::new(Duration::from_millis(tuning.heartbeat_ms));
        let vote_requests = elections::VoteRequests::default();
        let network = Network { raft_id, peers: Arc::clone(&peers), pipeline: Arc::clone(&pipeline), vote_requests: vote_requests.clone() };
        let log = PipelinedLog::new(log, Arc::clone(&snapshots), Arc::clone(&pipeline), raft_id);
        let raft = Raft::new(raft_id, Arc::new(config), network, log, machine).await.map_err(|e| OpenError::Raft(e.to_string()))?;
        let removal_hint = Arc::new(Notify::new());
        let loops = Loops::default();
        let proposer = Proposer::start(&loops, raft.clone(), disk_space.clone(), pipeline);
        let (is_transferring, (leadership_tx, leadership_rx)) = (Arc::default(), watch::channel(Leadership::None));
        loops.spawn("leadership", watch_leadership(raft.clone(), raft_id, leadership_tx, Arc::clone(&is_transferring)));
        let (store, reads) =
            create_store(leadership_rx, &raft, raft_id, &publisher, Arc::clone(&peers), Arc::clone(&removal_hint), proposer);
        let rejected_snapshot_bytes = Arc::default();
        let (is_suspended, may_campaign) = (Arc::default(), Arc::new(watch::Sender::new(true)));
        let (clock_fault_tx, clock_fault) = watch::channel(None);
        let node = Self {
            raft,
            raft_id,
            peers,
            store,
            reads,
            log_status,
            removal_hint,
            is_suspended,
            disk_space,
            snapshots,
            log_usage,
            loops,
            sync_time,
            may_campaign,
            is_transferring,
            clock_fault,
            rejected_snapshot_bytes,
        };
        node.loops.spawn("log compaction", compaction::run(node.clone(), tuning.clone()));
        node.loops.spawn("elections", elections::run(node.clone(), tuning.election_ms, vote_requests));
        node.loops.spawn("disk space", leadership_transfer::run(node.clone()));
        node.loops.spawn("clock comparison", clock_check::compare_clocks(node.clone(), clock_fault_tx));
        Ok(node)
    }

    #[must_use]
    pub fn store(&self) -> Store {
        self.store.clone()
    }

    /// Returns a warning for the operator if the disk is slow.
    #[must_use]
    pub fn slow_disk_warning(&self) -> Option<String> {
        let average = self.sync_time.average().as_millis();
        self.sync_time.is_slow().then(|| {
            format!("WARNING: The disk of this manager is slow: a write takes {average} ms, and each change of the swarm waits for it")
        })
    }

    /// Returns an error if the other managers contradict this manager's clock.
    #[must_use]
    pub fn clock_fault(&self) -> Option<ClockFault> {
        *self.clock_fault.borrow()
    }

    /// Checks for space before a snapshot is received, so that a snapshot that did not fit is not transferred repeatedly.
    pub fn check_space_for_snapshot(&self) -> Result<(), DiskFull> {
        self.disk_space.check(WriteClass::Maintenance, self.rejected_snapshot_bytes.load(Ordering::Relaxed))
    }

    /// Records the size of a received snapshot that did not fit.
    pub fn record_snapshot_size(&self, bytes: u64, fitted: bool) {
        self.rejected_snapshot_bytes.store(if fitted { 0 } else { bytes }, Ordering::Relaxed);
    }

    /// Waits until this member is not the leader, or Raft stops.
    pub(super) async fn until_deposed(&self) {
        let mut metrics = self.raft.metrics();
        let _ = metrics.wait_for(|m| m.state != ServerState::Leader).await;
    }

    /// Writes a snapshot from the leader to disk, then passes it to openraft.
    ///
    /// openraft purges the log without waiting for the installation, so in the other order a crash could lose both. A snapshot holds only
    /// committed entries, so a stored snapshot that openraft rejects is harmless.
    pub async fn install_snapshot(
        &self,
        vote: Vote<u64>,
        snapshot: Snapshot<TypeConfig>,
    ) -> Result<Result<SnapshotResponse<u64>, Fatal<u64>>, StorageError<u64>> {
        let applied = self.raft.metrics().borrow().last_applied;
        if snapshot.meta.last_log_id > applied {
            save(&self.snapshots, &snapshot.meta, &snapshot.snapshot.0, &self.disk_space).await?;
        }
        Ok(self.raft.install_full_snapshot(vote, snapshot).await)
    }

    /// Creates a single-member group, unless this member already belongs to a group.
    pub async fn initialize(&self, member: Member) -> Result<(), OpenError> {
        let failed = |e: &dyn std::fmt::Display| OpenError::Raft(e.to_string());
        if self.raft.is_initialized().await.map_err(|e| failed(&e))? {
            return Ok(());
        }
        self.raft.initialize(BTreeMap::from([(self.raft_id, member)])).await.map_err(|e| failed(&e))
    }

    /// The last log index; `None` if the log is empty.
    pub(super) fn log_end(&self) -> Option<u64> {
        self.raft.metrics().borrow().last_log_index
    }

    /// Whether this member is a voter in the newest membership that it has.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        let metrics = self.raft.metrics();
        metrics.borrow().membership_config.membership().voter_ids().any(|id| id == self.raft_id)
    }

    /// Whether this member is the leader and has not removed itself.
    pub(super) fn is_leading_member(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        metrics.state == ServerState::Leader && metrics.membership_config.membership().get_node(&self.raft_id).is_some()
    }

    /// Waits until this member has applied a membership that includes it. While it catches up, it sees older memberships without it.
    pub async fn until_member(&self) -> Result<(), OpenError> {
        let mut metrics = self.raft.metrics();
        let known = metrics.wait_for(|m| m.membership_config.membership().get_node(&self.raft_id).is_some() && is_membership_committed(m));
        known.await.map(|_| ()).map_err(|_| OpenError::Raft("consensus stopped".into()))
    }

    /// Returns all old and new voters during joint consensus, and `None` otherwise.
    #[must_use]
    pub fn joint_voters(&self) -> Option<BTreeSet<u64>> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let membership = metrics.membership_config.membership();
        (membership.get_joint_config().len() > 1).then(|| membership.voter_ids().collect())
    }

    /// Waits until the log fails, Raft stops or a supporting loop ends, and returns the reason.
    pub async fn failed(&self) -> String {
        let mut log = self.log_status.clone();
        let mut roles = self.raft.server_metrics();
        tokio::select! {
            // A failed log also stops consensus and the loops, so its reason comes first.
            biased;
            status = log.wait_for(|s| matches!(s, LogStatus::Failed(_) | LogStatus::Closed(_))) => match status.as_deref() {
                Ok(LogStatus::Failed(error) | LogStatus::Closed(Some(error))) => crate::chain(&**error),
                _ => "the log was closed".to_owned(),
            },
            // The channel closes when Raft stops. The last metrics hold the reason.
            _ = roles.wait_for(|_| false) => self.stop_reason("consensus stopped"),
            name = self.loops.ended() => self.stop_reason(&format!("the loop \"{name}\" ended unexpectedly")),
        }
    }

    /// Returns the error that stopped consensus, or `otherwise` if there is none.
    fn stop_reason(&self, otherwise: &str) -> String {
        self.raft.metrics().borrow().running_state.as_ref().err().map_or_else(|| otherwise.to_owned(), ToString::to_string)
    }

    /// Stops Raft. All acknowledged writes are already on disk.
    pub async fn shutdown(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
    }
}

/// Whether the newest membership that a member knows is committed.
pub(super) fn is_membership_committed(metrics: &RaftMetrics<u64, Member>) -> bool {
    metrics.last_applied >= *metrics.membership_config.log_id()
}

/// Loads the newest snapshot, and checks that the log continues it.
async fn load_machine(
    snapshots: Arc<SnapshotStore<TypeConfig>>,
    disk_space: &DiskSpace,
    log: &mut RaftLog<TypeConfig>,
) -> Result<StateMachine, OpenError> {
    let failed = |e: &dyn std::fmt::Display| OpenError::Raft(e.to_string());
    let (range, disk_space) = (log.index_range(), disk_space.clone());
    let machine = blocking::run(move || StateMachine::load(snapshots, disk_space, &range)).await;
    let mut machine = machine.map_err(|e| failed(&e))??;
    // A crash during `install_snapshot` can leave a log that conflicts with the snapshot. The snapshot holds the committed entries.
    if let (Some(last), _) = machine.applied_state().await.map_err(|e| failed(&e))? {
        let logged = log.try_get_log_entries(last.index..=last.index).await.map_err(|e| failed(&e))?;
        if logged.first().is_some_and(|entry| entry.log_id != last) {
            log.truncate(last).await.map_err(|e| failed(&e))?;
        }
    }
    let (purged, applied) = (log.last_purged().map_or(0, |l| l.index), machine.publisher().state().applied());
    if purged > applied { Err(OpenError::Gap { purged, snapshot: applied }) } else { Ok(machine) }
}

fn create_store(
    leadership_rx: watch::Receiver<Leadership>,
    raft: &Raft,
    raft_id: u64,
    publisher: &Publisher,
    peers: Arc<Peers>,
    removal_hint: Arc<Notify>,
    proposer: Proposer,
) -> (Store, Arc<ReadIndexQuery>) {
    let reads = leader_reads(raft.clone(), leadership_rx.clone());
    let log = RaftBackedLog {
        proposer,
        raft: raft.clone(),
        raft_id,
        peers,
        removal_hint,
        leadership: leadership_rx.clone(),
        reads: Arc::clone(&reads),
    };
    (Store::new(publisher, leadership_rx, Arc::new(log)), reads)
}

struct RaftBackedLog {
    raft: Raft,
    raft_id: u64,
    proposer: Proposer,
    peers: Arc<Peers>,
    removal_hint: Arc<Notify>,
    leadership: watch::Receiver<Leadership>,
    reads: Arc<ReadIndexQuery>,
}

impl RaftBackedLog {
    async fn read_index_once(&self) -> Result<u64, ReadError> {
        let own = self.raft.metrics().borrow().current_leader == Some(self.raft_id);
        if own {
            return self.reads.get().await;
        }
        let leader = leadership_of(&self.raft.metrics().borrow(), self.raft_id);
        let Leadership::Other(leader) = leader else { return Err(ReadError::NoLeader) };
        let mut metrics = self.raft.metrics();
        let queried_leader = metrics.borrow().current_leader;
        let request = ReadIndexRequest { raft_id: Some(self.raft_id) };
        let response = tokio::select! {
            response = self.peers.call::<_, u64>(&leader.addr, paths::RAFT_READ_INDEX, &request) => response,
            // An unresponsive leader is replaced long before its connection breaks.
            _ = metrics.wait_for(|m| m.current_leader != queried_leader) => return Err(ReadError::NoLeader),
        };
        response.map_err(|error| {
            tracing::debug!(%error, "the read-index request failed");
            match error {
                RpcError::Status { status: StatusCode::GONE, message, .. } => {
                    self.removal_hint.notify_one();
                    ReadError::Closed(message)
                }
                _ => ReadError::NoLeader,
            }
        })
    }
}

/// Yields the leader's read index.
pub(super) type ReadIndexQuery = SingleFlight<Result<u64, ReadError>>;

/// Each read yields a quorum-confirmed index that covers all writes acknowledged before it. It fails with [`ReadError::NoLeader`] on a
/// follower or without a quorum.
fn leader_reads(raft: Raft, leadership: watch::Receiver<Leadership>) -> Arc<ReadIndexQuery> {
    SingleFlight::new(move || Box::pin(leader_read_index(raft.clone(), leadership.borrow().is_own())))
}

/// openraft's commit index may lag behind acknowledged writes right after a restart. So this also requires `leads`, which becomes true only
/// after those writes are applied.
async fn leader_read_index(raft: Raft, leads: bool) -> Result<u64, ReadError> {
    if !leads {
        return Err(ReadError::NoLeader);
    }
    match raft.get_read_log_id().await {
        Ok((read, _applied)) => Ok(read.map_or(0, |l| l.index)),
        Err(RaftError::APIError(CheckIsLeaderError::ForwardToLeader(_) | CheckIsLeaderError::QuorumNotEnough(_))) => {
            Err(ReadError::NoLeader)
        }
        Err(RaftError::Fatal(fatal)) => Err(ReadError::Closed(fatal.to_string())),
    }
}

impl Log for RaftBackedLog {
    fn propose(&self, batch: Batch) -> LogFuture<'_, Result<Version, ProposeError>> {
        Box::pin(async move {
            // A leader without a quorum must not append, because the entry could commit after the client received an error.
            if !self.leadership.borrow().is_own() {
                let leader = match leadership_of(&self.raft.metrics().borrow(), self.raft_id) {
                    Leadership::Other(leader) => Some(leader),
                    Leadership::Own { .. } | Leadership::None => None,
                };
                return Err(ProposeError::NotLeader(leader));
            }
            tokio::time::timeout(QUORUM_TIMEOUT, self.proposer.propose(batch)).await.unwrap_or(Err(ProposeError::Unconfirmed))
        })
    }

    fn read_index(&self) -> LogFuture<'_, Result<u64, ReadError>> {
        Box::pin(async move {
            let deadline = tokio::time::Instant::now() + QUORUM_TIMEOUT;
            loop {
                match tokio::time::timeout_at(deadline, self.read_index_once()).await {
                    Ok(Ok(index)) => return Ok(index),
                    Ok(Err(ReadError::Closed(reason))) => return Err(ReadError::Closed(reason)),
                    Err(_) => return Err(ReadError::NoLeader),
                    // An election may be in progress. Retries when the metrics change, or after the delay.
                    Ok(Err(ReadError::NoLeader)) => {
                        let mut metrics = self.raft.metrics();
                        metrics.borrow_and_update();
                        let _ = tokio::time::timeout(READ_INDEX_RETRY, metrics.changed()).await;
                        if tokio::time::Instant::now() >= deadline {
                            return Err(ReadError::NoLeader);
                        }
                    }
                }
            }
        })
    }

    fn peers(&self) -> Vec<Peer> {
        let metrics = self.raft.metrics().borrow().clone();
        let membership = metrics.membership_config.membership();
        let leads = metrics.state == ServerState::Leader;
        let voters: Vec<u64> = membership.voter_ids().collect();
        let peer = |(id, member): (&u64, &Member)| Peer {
            node_id: member.node_id,
            raft_id: *id,
            addr: member.addr.clone(),
            voter: voters.contains(id),
            leader: metrics.current_leader == Some(*id),
            reachable: if *id == self.raft_id {
                Some(true)
            } else if leads {
                Some(self.peers.is_reachable(&member.addr).unwrap_or(false))
            } else {
                None
            },
        };
        membership.nodes().map(peer).collect()
    }
}
