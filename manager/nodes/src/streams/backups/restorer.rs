//! Declares what the leader asks of the node that gets a volume from a backup.

use crate::streams::volumes::orders::CopyError;
use futures_util::future::BoxFuture;
use std::sync::atomic::AtomicU64;
use swarm_access::proofs::RestoreProof;
use swarm_types::{NodeId, Timestamp};

/// One volume of a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreOrder {
    /// Grows with each move or restore. It stays the same over retries and elections.
    pub attempt: u64,
    /// The name of the volume that gets the files, or the path of a bind.
    pub volume: String,
    pub target: NodeId,
    /// A path below the target of the backups.
    pub repository: String,
    pub snapshot: String,
    pub taken_at: Timestamp,
    /// The size of the files.
    pub bytes: u64,
    /// Whether the node keeps the present files under another name. Otherwise it refuses a volume
    /// that has files.
    pub sets_aside: bool,
    /// Whether tasks will start on the files. The node then refuses a dump.
    pub is_for_tasks: bool,
    pub proof: RestoreProof,
}

/// Every call is idempotent and may be dropped. No call deletes a file that a task has written. The
/// abort of a move undoes both.
pub trait VolumeRestorer: Send + Sync {
    /// Writes the snapshot beside the volume while its tasks run.
    fn stage_snapshot<'a>(
        &'a self,
        order: &'a RestoreOrder,
        copied_bytes: &'a AtomicU64,
    ) -> BoxFuture<'a, Result<(), CopyError>>;

    /// Gives the staged files to the volume, whose tasks have stopped.
    fn install_snapshot<'a>(
        &'a self,
        order: &'a RestoreOrder,
    ) -> BoxFuture<'a, Result<(), CopyError>>;
}
