//! Declares what the leader asks of the nodes and of the target for a backup.

use crate::streams::volumes::orders::CopyError;
use futures_util::future::BoxFuture;
use std::{
    io::{self, Write},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use swarm_access::proofs::{DumpProof, FreezeProof, MountProof, Reading};
use swarm_backup_job::{
    GrowthLimit, Operation, Progress, RUN_LABEL, Report, Repository, STATE_REPOSITORY, Snapshot,
};
use swarm_data::backups::SpareShare;
use swarm_state::{BackupRunKind, BackupSettings, SavedImage, State};
use swarm_types::{
    Labels, NodeId, Timestamp,
    backups::{
        BackupHeader, BackupKey, BackupTarget, FORMAT, TRAILER, VERSION, mounts::SourceMount,
    },
};
use tokio::sync::watch;

/// The repository of one source, and the receiver of the progress.
#[derive(Debug, Clone)]
pub struct RepositoryOrder {
    pub repository: Repository,
    pub progress_tx: Arc<watch::Sender<Progress>>,
}

impl RepositoryOrder {
    /// Returns the order for an operation on the whole target, which needs no claim.
    #[must_use]
    pub fn for_target(settings: &BackupSettings) -> Self {
        Self::for_address(settings.target.clone(), settings.key.clone())
    }

    pub(super) fn for_address(target: BackupTarget, key: BackupKey) -> Self {
        let repository = Repository {
            target,
            key,
            path: STATE_REPOSITORY.to_owned(),
            is_read_only: false,
            epoch: None,
        };
        Self { repository, progress_tx: Arc::default() }
    }
}

/// The data that one node freezes together.
#[derive(Debug, Clone)]
pub struct BackupOrder {
    pub node: NodeId,
    pub hostname: String,
    /// The present time. All snapshots get this one, plus the duration of the preloads.
    pub time: Timestamp,
    /// `None` if all data has a dump command.
    pub freeze: Option<FreezeProof>,
    pub data: Vec<DataOrder>,
}

#[derive(Debug, Clone)]
pub struct DataOrder {
    /// The name of a volume, or the path of a bind.
    pub name: String,
    pub proof: MountProof<Reading>,
    pub dump: Option<DumpProof>,
    /// The node saves nothing unless it has these mounts.
    pub expected_mounts: Vec<SourceMount>,
    pub destination: RepositoryOrder,
    /// All data of one stack in the order has the same budget. `None` for a stack without a limit.
    pub budget: Option<Arc<ShareBudget>>,
}

impl DataOrder {
    pub(super) fn growth_limit(&self) -> Option<GrowthLimit> {
        self.budget.as_ref().map(|budget| budget.limit())
    }

    pub(super) fn charge_budget(&self, added_bytes: u64) {
        if let Some(budget) = &self.budget {
            budget.charge(added_bytes);
        }
    }
}

/// What the backups of one order may still add for one stack. They run one after the other.
#[derive(Debug)]
pub struct ShareBudget {
    spare: SpareShare,
    added_bytes: AtomicU64,
}

impl ShareBudget {
    pub fn new(spare: SpareShare) -> Self {
        Self { spare, added_bytes: AtomicU64::new(0) }
    }

    /// Returns the limit for the next backup.
    #[must_use]
    pub fn limit(&self) -> GrowthLimit {
        GrowthLimit {
            bytes: self.spare.bytes.saturating_sub(self.added_bytes.load(Relaxed)),
            refusal: self.spare.refusal.clone(),
        }
    }

    pub fn charge(&self, added_bytes: u64) {
        self.added_bytes.fetch_add(added_bytes, Relaxed);
    }
}

pub type BackupFuture<'a, T> = BoxFuture<'a, Result<T, CopyError>>;

/// Every call may be dropped or repeated, which ends its work on the node. A returned snapshot is
/// complete in the target.
pub trait BackupRunner: Send + Sync {
    /// Returns one snapshot for each of `order.data`, in that order.
    fn save_data<'a>(&'a self, order: &'a BackupOrder) -> BackupFuture<'a, Vec<Snapshot>>;

    fn save_images<'a>(
        &'a self,
        order: &'a RepositoryOrder,
        time: Timestamp,
    ) -> BackupFuture<'a, (Snapshot, Vec<SavedImage>)>;

    /// Saves the output of [`write_state_backup`].
    fn save_state<'a>(
        &'a self,
        order: &'a RepositoryOrder,
        state: State,
        time: Timestamp,
    ) -> BackupFuture<'a, Snapshot>;

    /// Runs an operation without a transfer.
    fn maintain<'a>(
        &'a self,
        order: &'a RepositoryOrder,
        operation: Operation,
    ) -> BackupFuture<'a, Report>;

    /// Returns the time of the newest snapshot. An interrupted step may have left that one without
    /// a record.
    fn find_latest_time<'a>(
        &'a self,
        order: &'a RepositoryOrder,
    ) -> BackupFuture<'a, Option<Timestamp>> {
        Box::pin(async move {
            match self.maintain(order, Operation::List).await {
                // A missing or damaged repository still gets its backup. The prune after it reports
                // the listing's error.
                Err(CopyError::Refused(_)) => Ok(None),
                listing => Ok(listing?.snapshots.iter().map(|snapshot| snapshot.time).max()),
            }
        })
    }
}

/// Returns the labels for a snapshot of the state. They name its newest run, by which a copy of
/// the managers notices that the original has gone on.
#[must_use]
pub fn label_state_backup(state: &State) -> Labels {
    let backups = state.backups().active_runs().filter(|run| run.kind == BackupRunKind::Backup);
    let newest = backups.max_by_key(|run| run.started_at);
    Labels::from_iter(newest.map(|run| (RUN_LABEL.to_owned(), run.id.to_string())))
}

/// Writes the stream that [`swarm_types::backups`] describes. It blocks, and makes many small
/// writes.
pub fn write_state_backup(state: &State, time: Timestamp, out: &mut impl Write) -> io::Result<()> {
    let cluster = state.cluster().ok_or_else(|| io::Error::other("the state has no cluster"))?;
    let header = BackupHeader {
        format: FORMAT,
        version: VERSION.to_owned(),
        created_at: time,
        cluster_id: cluster.id(),
        index: state.applied(),
        nodes: state.node_count(),
        services: state.services().count(),
        tasks: state.task_count(),
        networks: state.live_networks().count(),
        secrets: state.secrets().count(),
        configs: state.configs().count(),
    };

    writeln!(out, "{}", serde_json::to_string(&header)?)?;
    state.write_to(out).map_err(|error| match error {
        swarm_state::snapshot::SnapshotError::Io(error) => error,
        other => io::Error::other(other),
    })?;
    out.write_all(TRAILER)
}
