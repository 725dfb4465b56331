//! Defines [`RaftNode`], the handle to the running Raft member.

use crate::{
    Member, Metrics, Raft, Snapshot, TypeConfig,
    disk_space::{DiskFull, DiskSpace, WriteClass},
    leadership::Roles,
    single_flight::ReadIndexQuery,
    state_machine::{LoadError, save},
};
use openraft::{ServerState, async_runtime::WatchReceiver, errors::Fatal, raft::SnapshotResponse};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use swarm_metrics::Exposition;
use swarm_pki::ClockFault;
use swarm_raftlog::{LogError, LogStatus, LogUsage, SnapshotError, SnapshotStore, SyncTime, Vote};
use swarm_store::{Store, loops::Loops, peer::Peers};
use tokio::sync::{Notify, watch};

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

/// The progress of a restart after an upgrade.
#[derive(Debug, Default)]
pub(crate) struct RestartState {
    pub(crate) announced_until: Option<tokio::time::Instant>,
    /// Why the last finished attempt failed.
    pub(crate) obstacle: Option<String>,
}

/// A running member.
#[derive(Clone)]
pub struct RaftNode {
    pub raft: Raft,
    pub raft_id: u64,
    /// Random for each start. A copy of this host has the same Raft id, and another instance.
    pub(crate) instance: u64,
    /// The last index in the log or the snapshot when this member started.
    pub index_at_start: u64,
    /// Connections to the other managers.
    pub peers: Arc<Peers>,
    pub(crate) store: Store,
    /// Closes when Raft stops.
    pub roles: watch::Receiver<Roles>,
    /// Vote requests are rejected for this long after the last contact with a leader.
    pub(crate) lease: Duration,
    pub(crate) reads: Arc<ReadIndexQuery>,
    pub(crate) log_status: watch::Receiver<LogStatus>,
    /// Signals that another manager reports this member as removed.
    pub(crate) removal_hint: Arc<Notify>,
    /// Whether Raft messages are rejected until the membership check after a restart finishes.
    pub(crate) is_suspended: Arc<watch::Sender<bool>>,
    pub disk_space: DiskSpace,
    pub(crate) snapshots: Arc<SnapshotStore<TypeConfig>>,
    pub(crate) log_usage: LogUsage,
    /// The loops that support openraft.
    pub(crate) loops: Loops,
    pub(crate) sync_time: SyncTime,
    /// Whether this member starts an election when there is no leader.
    pub(crate) may_campaign: Arc<watch::Sender<bool>>,
    /// Whether this leader rejects reads and writes to let another manager win an election.
    pub(crate) is_transferring: Arc<AtomicBool>,
    pub(crate) restart: watch::Sender<RestartState>,
    pub(crate) clock_fault: watch::Receiver<Option<ClockFault>>,
    /// The size of the last received snapshot if it did not fit on the disk, otherwise zero.
    pub(crate) rejected_snapshot_bytes: Arc<AtomicU64>,
}

impl RaftNode {
    #[must_use]
    pub fn store(&self) -> Store {
        self.store.clone()
    }

    /// Returns a warning for the operator if the disk is slow.
    #[must_use]
    pub fn slow_disk_warning(&self) -> Option<String> {
        let average = self.sync_time.average().as_millis();
        if !self.sync_time.is_slow() {
            return None;
        }

        Some(format!(
            "WARNING: The disk of this manager is slow: a write takes {average} ms, and each \
             change of the swarm waits for it"
        ))
    }

    /// Adds the metrics of this member, its log and its snapshots. Blocks on the disk.
    pub fn add_metrics(&self, out: &mut Exposition) -> Result<(), SnapshotError> {
        let raft = self.raft.metrics().borrow_watched().clone();
        let last = raft.last_log_index.unwrap_or_default();
        let applied = raft.last_applied.map_or(0, |id| id.index);

        out.add_gauge("raft_term", "The current term", raft.current_term);
        out.add_gauge("raft_last_log_index", "The index of the last entry in the log", last);
        out.add_gauge("raft_applied_index", "The index of the last applied entry", applied);
        out.add_gauge(
            "raft_log_bytes",
            "The size of the entries in the log",
            self.log_usage.bytes(0..u64::MAX),
        );
        out.add_gauge(
            "raft_log_sync_seconds",
            "The moving average of the time to sync the log",
            self.sync_time.average().as_secs_f64(),
        );

        out.add_gauge(
            "raft_snapshot_index",
            "The index of the last entry in the newest snapshot",
            raft.snapshot.map_or(0, |id| id.index),
        );
        out.add_gauge(
            "raft_snapshot_bytes",
            "The size of the newest snapshot",
            self.snapshots.newest_bytes()?,
        );
        Ok(())
    }

    /// Returns an error if the other managers contradict this manager's clock.
    #[must_use]
    pub fn clock_fault(&self) -> Option<ClockFault> {
        *self.clock_fault.borrow()
    }

    /// Checks for space before a snapshot is received, so that a snapshot that did not fit is not
    /// transferred repeatedly.
    pub fn check_space_for_snapshot(&self) -> Result<(), DiskFull> {
        self.disk_space
            .check(WriteClass::Maintenance, self.rejected_snapshot_bytes.load(Ordering::Relaxed))
    }

    /// Records the size of a received snapshot that did not fit.
    pub fn record_snapshot_size(&self, bytes: u64, fitted: bool) {
        self.rejected_snapshot_bytes.store(if fitted { 0 } else { bytes }, Ordering::Relaxed);
    }

    /// Waits until this member is not the leader, or Raft stops.
    pub(crate) async fn until_deposed(&self) {
        let mut metrics = self.raft.metrics();
        let _ = metrics.wait_until(|m| m.state != ServerState::Leader).await;
    }

    /// Writes a snapshot from the leader to disk, then passes it to openraft.
    ///
    /// openraft purges the log without waiting for the installation, so in the other order a crash
    /// could lose both. A snapshot holds only committed entries, so a stored snapshot that openraft
    /// rejects is harmless.
    pub async fn install_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> io::Result<Result<SnapshotResponse<TypeConfig>, Fatal<TypeConfig>>> {
        let applied = self.raft.metrics().borrow_watched().last_applied;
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

    /// Returns a function that reads the last log index that this member keeps after a crash.
    ///
    /// The applied index can be higher: openraft 0.10.2 applies a committed entry before the
    /// member's own write of it has ended.
    pub fn durable_index_reader(&self) -> impl Fn() -> u64 + Send + Sync + use<> {
        let progress = self.raft.watch_log_progress();
        let index_at_start = self.index_at_start;

        move || match progress.get().and_then(|flushed| flushed.last_log_id) {
            Some(id) => id.index,
            // No entry was written since the start, or since the last vote.
            None => index_at_start,
        }
    }

    /// The last log index; `None` if the log is empty.
    pub(crate) fn log_end(&self) -> Option<u64> {
        self.raft.metrics().borrow_watched().last_log_index
    }

    /// Whether this member is a voter in the newest membership that it has.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        let metrics = self.raft.metrics();
        metrics
            .borrow_watched()
            .membership_config
            .membership()
            .voter_ids()
            .any(|id| id == self.raft_id)
    }

    /// The addresses of the other voters and learners in the newest membership that this member
    /// has.
    #[must_use]
    pub fn other_member_addrs(&self) -> Vec<String> {
        self.store
            .peers()
            .into_iter()
            .filter(|peer| peer.raft_id != self.raft_id)
            .map(|peer| peer.addr)
            .collect()
    }

    /// Whether this member is the leader and has not removed itself.
    pub(crate) fn is_leading_member(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.state == ServerState::Leader
            && metrics.membership_config.membership().get_node(&self.raft_id).is_some()
    }

    /// Waits until this member has applied a membership that includes it. While it catches up, it
    /// sees older memberships without it.
    pub async fn until_member(&self) -> Result<(), OpenError> {
        let mut metrics = self.raft.metrics();
        let known = metrics.wait_until(|m| {
            m.membership_config.membership().get_node(&self.raft_id).is_some()
                && is_membership_committed(m)
        });
        known.await.map(|_| ()).map_err(|_| OpenError::Raft("consensus stopped".into()))
    }

    /// Returns all old and new voters during joint consensus, and `None` otherwise.
    #[must_use]
    pub fn joint_voters(&self) -> Option<BTreeSet<u64>> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();

        let is_joint = membership.get_joint_config().len() > 1;
        if is_joint { Some(membership.voter_ids().collect()) } else { None }
    }

    /// Waits until the log fails, Raft stops or a supporting loop ends, and returns the reason.
    pub async fn failed(&self) -> String {
        let mut log = self.log_status.clone();
        let mut roles = self.roles.clone();

        tokio::select! {
            // A failed log also stops consensus and the loops, so its reason comes first.
            biased;
            status = log.wait_for(|s| matches!(s, LogStatus::Failed(_) | LogStatus::Closed(_))) => match status.as_deref() {
                Ok(LogStatus::Failed(error) | LogStatus::Closed(Some(error))) => crate::chain(&**error),
                // Raft closes the log when it stops.
                _ => self.stop_reason("the log was closed"),
            },
            // The channel closes when Raft stops. The last metrics hold the reason.
            _ = roles.wait_for(|_| false) => self.stop_reason("consensus stopped"),
            name = self.loops.ended() => self.stop_reason(&format!("the loop \"{name}\" ended unexpectedly")),
        }
    }

    /// Returns the error that stopped consensus, or `otherwise` if there is none.
    fn stop_reason(&self, otherwise: &str) -> String {
        self.raft
            .metrics()
            .borrow_watched()
            .running_state
            .as_ref()
            .err()
            .map_or_else(|| otherwise.to_owned(), ToString::to_string)
    }

    /// Stops Raft. All acknowledged writes are already on disk.
    pub async fn shutdown(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
    }
}

/// Whether the newest membership that a member knows is committed.
pub(crate) fn is_membership_committed(metrics: &Metrics) -> bool {
    metrics.last_applied >= *metrics.membership_config.log_id()
}
