//! Holds what the summaries of all clients share.

pub(super) mod snapshot;
pub(super) mod work_queue;

use snapshot::SnapshotCache;
use std::sync::{Mutex, MutexGuard};
use swarm_types::NodeId;
use tokio::time::Instant;
use work_queue::WorkQueue;

#[derive(Default)]
pub(super) struct Summarizer {
    pub(super) queue: WorkQueue,
    pub(super) snapshots: SnapshotCache,
    leader_report: Mutex<LeaderReport>,
}

/// The managers that the leader did not reach when this follower last asked.
#[derive(Default)]
pub(super) struct LeaderReport {
    pub(super) requested_at: Option<Instant>,
    pub(super) unreachable: Vec<NodeId>,
}

impl Summarizer {
    pub(super) fn leader_report(&self) -> MutexGuard<'_, LeaderReport> {
        self.leader_report.lock().expect("the lock is not poisoned")
    }
}
