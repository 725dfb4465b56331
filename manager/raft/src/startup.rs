//! Starts a Raft member: loads its state from disk, starts openraft, and spawns the supporting
//! loops.

use crate::{
    OpenError, Raft, RaftNode, Tuning, TypeConfig,
    disk_space::DiskSpace,
    election::{self, clock_check, leadership_transfer, quorum_check},
    leadership::watch_leadership,
    log_store::LogStore,
    replication::{
        network::{Network, VOTE_TIMEOUT},
        proposer::Proposer,
    },
    snapshot::compaction,
    state_machine::StateMachine,
    store_backend::create_store,
    tuning::CATCH_UP_LAG_MAX,
};
use futures_util::future::BoxFuture;
use openraft::{
    Config, SnapshotPolicy, StepDownPolicy,
    async_runtime::WatchReceiver,
    storage::{RaftLogReader, RaftStateMachine},
};
use std::{num::NonZeroUsize, path::Path, sync::Arc, time::Duration};
use swarm_raftlog::{Keys, LogError, LogStatus, RaftLog, SnapshotStore};
use swarm_store::{Leadership, blocking, loops::Loops, peer::Peers};
use tokio::sync::{Notify, watch};

impl RaftNode {
    /// Opens the state in `dir` and starts Raft. The member participates once it is initialized or
    /// added to a group.
    pub fn open<'a>(
        dir: &'a Path,
        keys: &'a Keys,
        raft_id: u64,
        peers: Arc<Peers>,
        tuning: &'a Tuning,
    ) -> BoxFuture<'a, Result<Self, OpenError>> {
        // Without the box each crate that calls this compiles openraft again.
        Box::pin(Self::start(Box::pin(RaftLog::open(dir, keys)), dir, keys, raft_id, peers, tuning))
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
        Box::pin(Self::start(
            Box::pin(std::future::ready(Ok(log))),
            dir,
            keys,
            raft_id,
            peers,
            tuning,
        ))
    }

    async fn start(
        opening_log: BoxFuture<'_, Result<RaftLog<TypeConfig>, LogError>>,
        dir: &Path,
        keys: &Keys,
        raft_id: u64,
        peers: Arc<Peers>,
        tuning: &Tuning,
    ) -> Result<Self, OpenError> {
        let disk_space = DiskSpace::new(dir);
        let opening_snapshots = async {
            let snapshots =
                Arc::new(SnapshotStore::open_without_cleanup(dir, keys, NonZeroUsize::MIN)?);
            let store = Arc::clone(&snapshots);
            let disk_space = disk_space.clone();
            let intact = blocking::run(move || StateMachine::load_intact(store, disk_space)).await;
            Ok::<_, OpenError>((snapshots, intact.map_err(|e| OpenError::Raft(e.to_string()))?))
        };

        // Both are slow with a large state, so they run concurrently.
        let (log, opened) = futures_util::future::join(opening_log, opening_snapshots).await;
        let mut log = log?;
        let log_status = log.status();
        let log_usage = log.usage();
        let sync_time = log.sync_time();

        let loading = async {
            let (snapshots, intact) = opened?;
            snapshots.remove_unfinished()?;
            let machine =
                load_machine(intact, Arc::clone(&snapshots), &disk_space, &mut log).await?;
            Ok((machine, snapshots))
        };
        let (mut machine, snapshots) = match loading.await {
            Ok(loaded) => loaded,
            Err(error) => {
                // The caller may reopen the directory at once, so the log must be closed first.
                let mut status = log.status();
                drop(log);
                let _ = status.wait_for(|s| matches!(s, LogStatus::Closed(_))).await;
                return Err(error);
            }
        };

        let snapshot_index = machine.meta().last_log_id.map_or(0, |id| id.index);
        let index_at_start = log.index_range().end.saturating_sub(1).max(snapshot_index);

        let publisher = machine.publisher();
        let changes_since_snapshot = Arc::clone(&machine.changes_since_snapshot);
        let config = build_config(tuning)?;
        let network = Network::new(Arc::clone(&peers));
        let log = LogStore::new(log, Arc::clone(&snapshots));

        let loaded_snapshot = machine.pin_snapshot();
        let raft = Raft::new(raft_id, Arc::new(config), network.clone(), log, machine)
            .await
            .map_err(|e| OpenError::Raft(e.to_string()))?;
        drop(loaded_snapshot);

        let (roles_tx, roles) = watch::channel(raft.server_metrics().borrow_watched().clone());
        let removal_hint = Arc::new(Notify::new());
        let loops = Loops::default();
        let proposer = Proposer::start(
            &loops,
            raft.clone(),
            disk_space.clone(),
            Arc::clone(&snapshots),
            Arc::clone(&peers),
        );

        let is_transferring = Arc::default();
        let (leadership_tx, leadership_rx) = watch::channel(Leadership::None);
        loops.spawn(
            "leadership",
            watch_leadership(
                raft.clone(),
                raft_id,
                leadership_tx,
                roles_tx,
                peers.latency().clone(),
                Arc::clone(&is_transferring),
            ),
        );

        let (store, reads) = create_store(
            leadership_rx,
            &raft,
            raft_id,
            &publisher,
            network.clone(),
            Arc::clone(&removal_hint),
            proposer,
        );

        let rejected_snapshot_bytes = Arc::default();
        let is_suspended = Arc::default();
        let may_campaign = Arc::new(watch::Sender::new(true));
        let (clock_fault_tx, clock_fault) = watch::channel(None);
        let node = Self {
            raft,
            raft_id,
            instance: rand::random(),
            index_at_start,
            peers,
            store,
            roles,
            lease: Duration::from_millis(tuning.election_ms.end),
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
            restart: watch::Sender::default(),
            clock_fault,
            rejected_snapshot_bytes,
        };

        node.loops.spawn(
            "log compaction",
            compaction::run(node.clone(), tuning.clone(), changes_since_snapshot),
        );
        node.loops.spawn(
            "elections",
            election::run(node.clone(), tuning.election_ms.clone(), network.vote_requests),
        );
        node.loops.spawn("quorum check", quorum_check::run(node.clone(), network.is_paused));
        node.loops.spawn("disk space", leadership_transfer::run(node.clone()));
        node.loops
            .spawn("clock comparison", clock_check::compare_clocks(node.clone(), clock_fault_tx));

        Ok(node)
    }
}

fn build_config(tuning: &Tuning) -> Result<Config, OpenError> {
    let config = Config {
        cluster_name: "swarm".into(),
        heartbeat_interval: tuning.heartbeat_ms,
        install_snapshot_timeout: 5_000,
        // openraft cannot change these limits while it runs, so `compaction` applies those of the
        // cluster spec.
        snapshot_policy: if tuning.snapshot_interval == 0 {
            SnapshotPolicy::Never
        } else {
            SnapshotPolicy::LogsSinceLast(tuning.snapshot_interval)
        },
        max_in_snapshot_log_to_keep: if tuning.entries_for_slow_followers == 0 {
            u64::MAX
        } else {
            tuning.entries_for_slow_followers
        },
        // The log then keeps at most twice this many entries before the snapshot.
        purge_batch_size: tuning.entries_for_slow_followers.clamp(1, 2_000),
        max_payload_entries: 64,
        allow_log_reversion: Some(tuning.allows_log_reversion),
        replication_lag_threshold: CATCH_UP_LAG_MAX,
        // The `election` module has its own timer and its own lease, so these must never take
        // effect.
        enable_elect: false,
        enable_leader_restore: Some(false),
        election_timeout_min: VOTE_TIMEOUT.as_millis() as u64,
        election_timeout_max: 60_000,
        removed_leader_step_down: StepDownPolicy::After(0),
        ..Config::default()
    };

    config.validate().map_err(|e| OpenError::Raft(e.to_string()))
}

/// Loads the newest usable snapshot unless `intact` holds it, and checks that the log continues it.
async fn load_machine(
    intact: Option<StateMachine>,
    snapshots: Arc<SnapshotStore<TypeConfig>>,
    disk_space: &DiskSpace,
    log: &mut RaftLog<TypeConfig>,
) -> Result<StateMachine, OpenError> {
    let failed = |e: &dyn std::fmt::Display| OpenError::Raft(e.to_string());
    let range = log.index_range();
    let disk_space = disk_space.clone();
    let machine = blocking::run(move || match intact {
        // The previous holder of the log may have written a newer snapshot meanwhile.
        Some(machine) if snapshots.is_newest(&machine.meta())? => Ok(machine),
        _ => StateMachine::load(snapshots, disk_space, &range),
    })
    .await;
    let mut machine = machine.map_err(|e| failed(&e))??;

    // A crash during `install_snapshot` can leave a log that conflicts with the snapshot. The
    // snapshot holds the committed entries.
    if let (Some(last), _) = machine.applied_state().await.map_err(|e| failed(&e))? {
        let logged =
            log.try_get_log_entries(last.index..=last.index).await.map_err(|e| failed(&e))?;
        if logged.first().is_some_and(|entry| entry.log_id != last) {
            log.truncate_from(last.index).await?;
        }
    }

    let purged = log.last_purged().map_or(0, |l| l.index);
    let applied = machine.publisher().state().applied();
    if purged > applied { Err(OpenError::Gap { purged, snapshot: applied }) } else { Ok(machine) }
}
