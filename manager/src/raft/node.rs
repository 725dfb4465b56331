//! One member of the consensus group: opens the log, runs openraft, and gives out the [`Store`].

use super::{
    Member, Raft, TypeConfig, clock_check, compaction, elections,
    leadership::{leadership_of, watch_leadership},
    leadership_transfer,
    network::Network,
    pipeline::{Ahead, AheadLog},
    proposer::Proposer,
    single_flight::Together,
    state_machine::{LoadError, StateMachine, save},
};
use crate::{
    blocking,
    disk_space::{DiskSpace, NoRoom, Purpose},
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

/// A proposal or a linearizable read that no majority confirms fails after this time.
pub const QUORUM_TIMEOUT: Duration = Duration::from_secs(8);
/// A learner that lags by no more entries than this is made a voter.
const CATCH_UP_LAG_MAX: u64 = 100;
/// A manager without contact to its leader asks for the read index again after this pause.
const READ_INDEX_RETRY: Duration = Duration::from_millis(100);

/// Times and bounds of consensus. The defaults suit a LAN: failover is the lease (= `election_ms.1`) plus a random election
/// timeout, about 0.9 s, and no false election was seen on a loaded machine.
#[derive(Debug, Clone)]
pub struct Tuning {
    /// Between two heartbeats; also how long an append may take before it is sent again.
    pub heartbeat_ms: u64,
    /// A follower without a heartbeat for a random time in this range stands for election.
    pub election_ms: (u64, u64),
    /// Log entries between two snapshots.
    pub snapshot_interval: u64,
    /// Bytes of log entries between two snapshots, unless the newest snapshot is larger: then as many as that one has, so that no
    /// more is written for snapshots than for the log.
    pub snapshot_interval_bytes: u64,
    /// Entries kept behind a snapshot for slow followers.
    pub entries_for_slow_followers: u64,
    /// Bytes of these entries at most; slower followers get the snapshot.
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

/// Why consensus could not be started.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The log.
    #[error("could not open the log")]
    Log(#[from] LogError),
    /// The snapshot files.
    #[error("could not open the snapshots")]
    Snapshots(#[from] SnapshotError),
    /// The newest snapshot.
    #[error("could not load the state")]
    Load(#[from] LoadError),
    /// The log begins after the newest snapshot ends: the member cannot be restored from its own disk.
    #[error("the log begins at {purged} but the newest snapshot ends at {snapshot}")]
    Gap {
        /// Last purged index.
        purged: u64,
        /// Last index in the snapshot.
        snapshot: u64,
    },
    /// openraft refused.
    #[error("could not start consensus: {0}")]
    Raft(String),
}

/// A running member.
#[derive(Clone)]
pub struct RaftNode {
    /// openraft's handle.
    pub raft: Raft,
    /// Its id in Raft.
    pub raft_id: u64,
    /// Connections to the other managers.
    pub peers: Arc<Peers>,
    pub(super) store: Store,
    pub(super) reads: Arc<Reads>,
    log_status: watch::Receiver<LogStatus>,
    /// Somebody says that this member was taken out.
    pub(super) told_out: Arc<Notify>,
    /// It does not know yet whether it still is a member, and answers neither candidates nor leaders.
    pub(super) holds_back: Arc<AtomicBool>,
    /// Room on the disk of the state folder.
    pub room: DiskSpace,
    pub(super) snapshots: Arc<SnapshotStore<TypeConfig>>,
    pub(super) log_usage: LogUsage,
    /// The loops that support openraft.
    pub(super) loops: Loops,
    pub(super) sync_time: SyncTime,
    /// Whether it stands for election when there is no leader.
    pub(super) stands: Arc<watch::Sender<bool>>,
    /// It leads, and takes no reads or writes so that another manager is elected.
    pub(super) hands_over: Arc<AtomicBool>,
    clock_fault: watch::Receiver<Option<ClockFault>>,
    /// What the last leader's snapshot that did not fit took until then; zero if it did.
    snapshot_bytes: Arc<AtomicU64>,
}

impl RaftNode {
    /// Opens the member's state in `dir` and starts consensus. The member takes part once it is initialized or added.
    ///
    /// # Errors
    /// [`OpenError`]
    pub async fn open(dir: &Path, keys: &Keys, raft_id: u64, peers: Arc<Peers>, tuning: &Tuning) -> Result<Self, OpenError> {
        let log = RaftLog::<TypeConfig>::open(dir, keys).await?;
        Self::open_on(log, dir, keys, raft_id, peers, tuning).await
    }

    /// Like [`open`](Self::open), over a log that the caller opened; snapshots are in `dir`.
    ///
    /// # Errors
    /// [`OpenError`]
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
        let room = DiskSpace::new(dir);
        let (log_status, log_usage, sync_time) = (log.status(), log.usage(), log.sync_time());
        let machine = match load_machine(Arc::clone(&snapshots), &room, &mut log).await {
            Ok(machine) => machine,
            Err(error) => {
                // Whoever is told may open the folder again at once.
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
            // As many as are kept: then the log is never longer than twice that behind a snapshot.
            purge_batch_size: tuning.entries_for_slow_followers.clamp(1, 2_000),
            max_payload_entries: 64,
            replication_lag_threshold: CATCH_UP_LAG_MAX,
            // `elections` does it.
            enable_elect: false,
            ..Config::default()
        };
        let config = config.validate().map_err(|e| OpenError::Raft(e.to_string()))?;
        let ahead = Ahead::new(Duration::from_millis(tuning.heartbeat_ms));
        let vote_requests = elections::VoteRequests::default();
        let network = Network { raft_id, peers: Arc::clone(&peers), ahead: Arc::clone(&ahead), vote_requests: vote_requests.clone() };
        let log = AheadLog::new(log, Arc::clone(&snapshots), Arc::clone(&ahead), raft_id);
        let raft = Raft::new(raft_id, Arc::new(config), network, log, machine).await.map_err(|e| OpenError::Raft(e.to_string()))?;
        let told_out = Arc::new(Notify::new());
        let loops = Loops::default();
        let proposer = Proposer::start(&loops, raft.clone(), room.clone(), ahead);
        let (hands_over, (leadership_tx, leadership_rx)) = (Arc::default(), watch::channel(Leadership::None));
        loops.spawn("leadership", watch_leadership(raft.clone(), raft_id, leadership_tx, Arc::clone(&hands_over)));
        let (store, reads) = store_over(leadership_rx, &raft, raft_id, &publisher, Arc::clone(&peers), Arc::clone(&told_out), proposer);
        let snapshot_bytes = Arc::default();
        let (holds_back, stands) = (Arc::default(), Arc::new(watch::Sender::new(true)));
        let (clock_fault_tx, clock_fault) = watch::channel(None);
        let node = Self {
            raft,
            raft_id,
            peers,
            store,
            reads,
            log_status,
            told_out,
            holds_back,
            room,
            snapshots,
            log_usage,
            loops,
            sync_time,
            stands,
            hands_over,
            clock_fault,
            snapshot_bytes,
        };
        node.loops.spawn("log compaction", compaction::keep_small(node.clone(), tuning.clone()));
        node.loops.spawn("elections", elections::stand_without_leader(node.clone(), tuning.election_ms, vote_requests));
        node.loops.spawn("disk space", leadership_transfer::keep_out_of_the_way(node.clone()));
        node.loops.spawn("clock comparison", clock_check::compare_clocks(node.clone(), clock_fault_tx));
        Ok(node)
    }

    /// The replicated state.
    #[must_use]
    pub fn store(&self) -> Store {
        self.store.clone()
    }

    /// Says so if the disk of the state folder is slow.
    #[must_use]
    pub fn slow_disk(&self) -> Option<String> {
        let average = self.sync_time.average().as_millis();
        self.sync_time.is_slow().then(|| {
            format!("WARNING: The disk of this manager is slow: a write takes {average} ms, and each change of the swarm waits for it")
        })
    }

    /// What the clocks of the other managers show of this one's.
    #[must_use]
    pub fn clock_fault(&self) -> Option<ClockFault> {
        *self.clock_fault.borrow()
    }

    /// Whether a leader's snapshot may be received: one that did not fit would be sent in vain again and again.
    ///
    /// # Errors
    /// [`NoRoom`]
    pub fn check_room_for_snapshot(&self) -> Result<(), NoRoom> {
        self.room.check(Purpose::Upkeep, self.snapshot_bytes.load(Ordering::Relaxed))
    }

    /// Remembers what a leader's snapshot took, if it did not fit.
    pub fn snapshot_received(&self, bytes: u64, fitted: bool) {
        self.snapshot_bytes.store(if fitted { 0 } else { bytes }, Ordering::Relaxed);
    }

    /// Ends when this member does not lead, or consensus stops.
    pub(super) async fn deposed(&self) {
        let mut metrics = self.raft.metrics();
        // With consensus gone it does not lead either.
        let _ = metrics.wait_for(|m| m.state != ServerState::Leader).await;
    }

    /// Takes a leader's snapshot: writes it down, then hands it to consensus.
    ///
    /// In this order because openraft purges the log up to a snapshot without waiting for it to be installed: a crash in between
    /// would leave neither. A snapshot holds committed entries only, so having one that consensus did not take is harmless.
    ///
    /// # Errors
    /// When consensus has stopped, or the disk refuses.
    pub async fn install_snapshot(
        &self,
        vote: Vote<u64>,
        snapshot: Snapshot<TypeConfig>,
    ) -> Result<Result<SnapshotResponse<u64>, Fatal<u64>>, StorageError<u64>> {
        let applied = self.raft.metrics().borrow().last_applied;
        if snapshot.meta.last_log_id > applied {
            save(&self.snapshots, &snapshot.meta, &snapshot.snapshot.0, &self.room).await?;
        }
        Ok(self.raft.install_full_snapshot(vote, snapshot).await)
    }

    /// Makes a group of this member alone. Does nothing if it is in a group already.
    ///
    /// # Errors
    /// openraft's message.
    pub async fn initialize(&self, member: Member) -> Result<(), OpenError> {
        let failed = |e: &dyn std::fmt::Display| OpenError::Raft(e.to_string());
        if self.raft.is_initialized().await.map_err(|e| failed(&e))? {
            return Ok(());
        }
        self.raft.initialize(BTreeMap::from([(self.raft_id, member)])).await.map_err(|e| failed(&e))
    }

    /// Where the log ends; `None` if it is empty.
    pub(super) fn log_end(&self) -> Option<u64> {
        self.raft.metrics().borrow().last_log_index
    }

    /// Whether Raft's membership, as far as this member knows it, has it as a voter.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        let metrics = self.raft.metrics();
        metrics.borrow().membership_config.membership().voter_ids().any(|id| id == self.raft_id)
    }

    /// Whether it leads and is in the group that it leads.
    pub(super) fn is_leading_member(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        metrics.state == ServerState::Leader && metrics.membership_config.membership().get_node(&self.raft_id).is_some()
    }

    /// Waits until this member itself knows, for good, that it is in the group. Others may know it earlier: while it reads the
    /// group's past, it meets memberships without itself.
    pub async fn until_member(&self) -> Result<(), OpenError> {
        let mut metrics = self.raft.metrics();
        let known = metrics.wait_for(|m| m.membership_config.membership().get_node(&self.raft_id).is_some() && is_settled(m));
        known.await.map(|_| ()).map_err(|_| OpenError::Raft("consensus stopped".into()))
    }

    /// The ids of all voters while a change of theirs is half done: until it is finished, a majority of the old ones and one of
    /// the new ones are needed for everything.
    #[must_use]
    pub fn half_changed_voters(&self) -> Option<BTreeSet<u64>> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let membership = metrics.membership_config.membership();
        (membership.get_joint_config().len() > 1).then(|| membership.voter_ids().collect())
    }

    /// Ends when the member cannot go on: its log failed, or consensus stopped by itself. With the reason.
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
            // They end with consensus, which says why in its last metrics.
            _ = roles.wait_for(|_| false) => self.stopped_because("consensus stopped"),
            name = self.loops.ended() => self.stopped_because(&format!("the loop \"{name}\" ended unexpectedly")),
        }
    }

    /// Returns the error that stopped consensus, or `otherwise` if there is none.
    fn stopped_because(&self, otherwise: &str) -> String {
        self.raft.metrics().borrow().running_state.as_ref().err().map_or_else(|| otherwise.to_owned(), ToString::to_string)
    }

    /// Stops consensus; what was acknowledged is on disk already.
    pub async fn shutdown(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "consensus did not stop in order");
        }
    }
}

/// Whether the newest membership that a member knows is committed.
pub(super) fn is_settled(metrics: &RaftMetrics<u64, Member>) -> bool {
    metrics.last_applied >= *metrics.membership_config.log_id()
}

/// The state machine as it is on disk.
async fn load_machine(
    snapshots: Arc<SnapshotStore<TypeConfig>>,
    room: &DiskSpace,
    log: &mut RaftLog<TypeConfig>,
) -> Result<StateMachine, OpenError> {
    let failed = |e: &dyn std::fmt::Display| OpenError::Raft(e.to_string());
    let (held, room) = (log.index_range(), room.clone());
    let machine = blocking::run(move || StateMachine::load(snapshots, room, &held)).await;
    let mut machine = machine.map_err(|e| failed(&e))??;
    // A crash between writing a leader's snapshot and handing it to consensus leaves the log as it was. Where the two differ,
    // the snapshot is what was committed.
    if let (Some(last), _) = machine.applied_state().await.map_err(|e| failed(&e))? {
        let logged = log.try_get_log_entries(last.index..=last.index).await.map_err(|e| failed(&e))?;
        if logged.first().is_some_and(|entry| entry.log_id != last) {
            log.truncate(last).await.map_err(|e| failed(&e))?;
        }
    }
    let (purged, held) = (log.last_purged().map_or(0, |l| l.index), machine.publisher().state().applied());
    if purged > held { Err(OpenError::Gap { purged, snapshot: held }) } else { Ok(machine) }
}

fn store_over(
    leadership_rx: watch::Receiver<Leadership>,
    raft: &Raft,
    raft_id: u64,
    publisher: &Publisher,
    peers: Arc<Peers>,
    told_out: Arc<Notify>,
    proposer: Proposer,
) -> (Store, Arc<Reads>) {
    let reads = leader_reads(raft.clone(), leadership_rx.clone());
    let log =
        RaftBackedLog { proposer, raft: raft.clone(), raft_id, peers, told_out, leads: leadership_rx.clone(), reads: Arc::clone(&reads) };
    (Store::new(publisher, leadership_rx, Arc::new(log)), reads)
}

struct RaftBackedLog {
    raft: Raft,
    raft_id: u64,
    proposer: Proposer,
    peers: Arc<Peers>,
    told_out: Arc<Notify>,
    leads: watch::Receiver<Leadership>,
    reads: Arc<Reads>,
}

impl RaftBackedLog {
    async fn read_index_once(&self) -> Result<u64, ReadError> {
        let own = self.raft.metrics().borrow().current_leader == Some(self.raft_id);
        if own {
            return self.reads.ask().await;
        }
        let leader = leadership_of(&self.raft.metrics().borrow(), self.raft_id);
        let Leadership::Other(leader) = leader else { return Err(ReadError::NoLeader) };
        let mut metrics = self.raft.metrics();
        let asked = metrics.borrow().current_leader;
        let request = ReadIndexRequest { raft_id: Some(self.raft_id) };
        let answer = tokio::select! {
            answer = self.peers.call::<_, u64>(&leader.addr, paths::RAFT_READ_INDEX, &request) => answer,
            // A leader that fell silent is replaced long before its connection breaks.
            _ = metrics.wait_for(|m| m.current_leader != asked) => return Err(ReadError::NoLeader),
        };
        answer.map_err(|error| {
            tracing::debug!(%error, "the leader gave no read index");
            match error {
                RpcError::Status { status: StatusCode::GONE, message, .. } => {
                    self.told_out.notify_one();
                    ReadError::Closed(message)
                }
                _ => ReadError::NoLeader,
            }
        })
    }
}

/// Reads on the leader.
pub(super) type Reads = Together<Result<u64, ReadError>>;

/// Gives an index that holds every write acknowledged before it is asked for; confirmed by a majority.
/// [`ReadError::NoLeader`] when this manager does not lead or no majority answers.
fn leader_reads(raft: Raft, leads: watch::Receiver<Leadership>) -> Arc<Reads> {
    Together::new(move || Box::pin(leader_read_index(raft.clone(), leads.borrow().is_own())))
}

/// openraft alone does not know one right after a leader was restarted: it goes on in its old term without an entry of its own
/// there, and what it acknowledged last it may not have noted as committed. Our own leadership begins after all that is applied.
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
            // Whoever has lost its majority appends nothing that could be stored after it was refused.
            if !self.leads.borrow().is_own() {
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
                    // An election may be under way: ask again when the metrics change, at the latest after the pause.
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
