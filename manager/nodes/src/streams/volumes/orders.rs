//! Declares what the leader asks of the nodes that hold volumes.

use crate::streams::backups::VolumeRestorer;
use futures_util::future::BoxFuture;
use std::sync::atomic::AtomicU64;
use swarm_access::{
    Denial,
    proofs::{MountProof, MoveProof, Undoing},
};
use swarm_types::NodeId;

/// One volume of a move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyOrder {
    /// Grows with each move. It stays the same over retries and elections.
    pub attempt: u64,
    pub volume: String,
    pub source: NodeId,
    pub target: NodeId,
    /// Whether the target has the outdated source of an earlier move.
    pub replaces_kept_copy: bool,
    /// Whether the target has a current copy. It keeps those files in another volume.
    pub sets_aside: bool,
    pub proof: MoveProof,
}

/// One volume of a move or a restore that has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UndoOrder {
    pub attempt: u64,
    pub volume: String,
    pub target: NodeId,
    pub proof: MountProof<Undoing>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CopyError {
    /// Another call would fail too.
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Interrupted(String),
}

impl From<Denial> for CopyError {
    fn from(denial: Denial) -> Self {
        Self::Refused(denial.0)
    }
}

/// Every call is idempotent and may be dropped. A copy fails by itself when it stalls. No call
/// changes the data on the source.
pub trait VolumeCopier: VolumeRestorer {
    /// Returns those of the names that are local volumes on the node.
    fn find<'a>(
        &'a self,
        node: NodeId,
        names: &'a [String],
    ) -> BoxFuture<'a, Result<Vec<String>, CopyError>>;

    /// Copies the volume while its tasks run.
    fn warm_copy<'a>(
        &'a self,
        order: &'a CopyOrder,
        copied_bytes: &'a AtomicU64,
    ) -> BoxFuture<'a, Result<(), CopyError>>;

    /// Copies the rest, verifies it, and installs the volume on the target. A later call for an
    /// installed attempt changes nothing.
    fn final_copy<'a>(
        &'a self,
        order: &'a CopyOrder,
        copied_bytes: &'a AtomicU64,
    ) -> BoxFuture<'a, Result<(), CopyError>>;

    /// Removes what a failed attempt has left on the target.
    fn abort<'a>(&'a self, order: &'a UndoOrder) -> BoxFuture<'a, Result<(), CopyError>>;
}
