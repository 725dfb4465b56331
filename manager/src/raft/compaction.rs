//! Keeps the log small by its bytes. openraft counts entries, and ten thousand of them are some megabytes as a rule but ten
//! gigabytes when each holds a config of a megabyte.
//!
//! On a disk with little room a snapshot is also made when it frees some: after removals the state is smaller than its newest
//! snapshot and the log behind it.

use super::{RaftNode, Tuning};
use crate::{blocking, disk_space::Purpose};
use openraft::error::Fatal;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// Between two looks. In that time a busy log grows by some ten megabytes.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// On a disk with little room the state is measured no more often than this: it takes as long as writing a snapshot to memory.
const MEASURE_EVERY: Duration = Duration::from_secs(5);
/// A snapshot is worth its writing if it frees this many bytes, and this part of what it takes.
const FREED_BYTES_MIN: u64 = 1 << 20;
const FREED_PART_MIN: u64 = 8;

/// Runs until consensus stops.
pub(super) async fn keep_small(node: RaftNode, tuning: Tuning) {
    let metrics = node.raft.metrics();
    let mut look = tokio::time::interval(LOOK_EVERY);
    let mut compaction = Compaction { node, tuning, asked_at: 0, measured_at: None };
    loop {
        look.tick().await;
        if metrics.has_changed().is_err() {
            return;
        }
        let (snapshot, end) = {
            let metrics = metrics.borrow();
            (metrics.snapshot.map_or(0, |s| s.index + 1), metrics.last_log_index.map_or(0, |index| index + 1))
        };
        if let Err(stopped) = compaction.look_once(snapshot, end).await {
            tracing::debug!(%stopped, "the log is not kept small any more");
            return;
        }
    }
}

struct Compaction {
    node: RaftNode,
    tuning: Tuning,
    /// The end of the log at which a snapshot was last asked for.
    asked_at: u64,
    /// When the state was last measured.
    measured_at: Option<Instant>,
}

impl Compaction {
    /// `snapshot`: the index after the last entry in the newest snapshot; `end`: the index after the last one in the log.
    async fn look_once(&mut self, snapshot: u64, end: u64) -> Result<(), Fatal<u64>> {
        let Some(newest) = self.newest_bytes().await else { return Ok(()) };
        let next_bytes = newest + self.node.log_usage.bytes(snapshot..end);
        self.node.room.expect_snapshot(next_bytes);
        let is_short = self.node.room.check(Purpose::Addition, next_bytes).is_err();
        let kept_bytes = if is_short { 0 } else { self.tuning.bytes_for_slow_followers };
        let kept_from = self.node.log_usage.suffix_start(kept_bytes, snapshot);
        if kept_from > 0 && self.node.log_usage.bytes(0..kept_from) > 0 {
            self.node.raft.trigger().purge_log(kept_from - 1).await?;
        }
        // One that is being built is not in the metrics yet; what came after it was asked for waits its turn.
        let since = self.node.log_usage.bytes(snapshot.max(self.asked_at)..end);
        let is_due = since >= self.tuning.snapshot_interval_bytes && since >= newest;
        if is_due || (is_short && self.would_free_room(newest).await) {
            tracing::debug!(since, newest, is_short, "a snapshot is due");
            self.node.raft.trigger().snapshot().await?;
            self.asked_at = end;
        }
        Ok(())
    }

    /// `None` when that is not known now.
    async fn newest_bytes(&self) -> Option<u64> {
        let snapshots = Arc::clone(&self.node.snapshots);
        // It is not run when the runtime is shutting down.
        match blocking::run(move || snapshots.newest_bytes()).await.ok()? {
            Ok(bytes) => Some(bytes),
            Err(error) => {
                tracing::warn!(error = crate::chain(&error), "could not look at the newest snapshot");
                None
            }
        }
    }

    /// Whether a snapshot of the present state has room, and takes less than what it replaces.
    async fn would_free_room(&mut self, newest: u64) -> bool {
        if self.measured_at.is_some_and(|at| at.elapsed() < MEASURE_EVERY) {
            return false;
        }
        self.measured_at = Some(Instant::now());
        let state = self.node.store().state();
        // One that cannot be encoded fails when it is written.
        let Ok(Ok(bytes)) = blocking::run(move || state.snapshot_bytes()).await else { return false };
        let replaced = newest + self.node.log_usage.bytes(0..u64::MAX);
        replaced >= bytes + FREED_BYTES_MIN + bytes / FREED_PART_MIN && self.node.room.check(Purpose::Recovery, bytes).is_ok()
    }
}
