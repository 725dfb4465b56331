//! Holds what the summaries of all clients share.

use super::{snapshot::SnapshotCache, work_queue::WorkQueue};
use crate::api::cluster::survey::LeaderFaults;
use std::sync::{Mutex, MutexGuard};
use swarm_types::NodeId;
use tokio::time::Instant;

#[derive(Default)]
pub(in crate::api) struct Summarizer {
    pub(super) queue: WorkQueue,
    pub(super) snapshots: SnapshotCache,
    leader_report: Mutex<LeaderReport>,
}

/// The managers that the leader did not reach, and its faults, when this follower last asked.
#[derive(Default)]
pub(in crate::api) struct LeaderReport {
    pub(super) requested_at: Option<Instant>,
    pub(super) unreachable: Vec<NodeId>,
    pub(in crate::api) faults: LeaderFaults,
}

impl Summarizer {
    pub(in crate::api) fn leader_report(&self) -> MutexGuard<'_, LeaderReport> {
        self.leader_report.lock().expect("the lock is not poisoned")
    }
}
