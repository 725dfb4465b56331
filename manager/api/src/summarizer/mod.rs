//! Holds what the summaries of all clients share.

pub(crate) mod snapshot;
pub(crate) mod work_queue;

use snapshot::SnapshotCache;
use std::sync::{Mutex, MutexGuard};
use swarm_types::NodeId;
use tokio::time::Instant;
use work_queue::WorkQueue;

#[derive(Default)]
pub(crate) struct Summarizer {
    pub(crate) queue: WorkQueue,
    pub(crate) snapshots: SnapshotCache,
    leader_report: Mutex<LeaderReport>,
}

/// The managers that the leader did not reach when this follower last asked.
#[derive(Default)]
pub(crate) struct LeaderReport {
    pub(crate) requested_at: Option<Instant>,
    pub(crate) unreachable: Vec<NodeId>,
}

impl Summarizer {
    pub(crate) fn leader_report(&self) -> MutexGuard<'_, LeaderReport> {
        self.leader_report.lock().expect("the lock is not poisoned")
    }
}
