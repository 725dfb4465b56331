//! Triggers snapshots and purges by the log's size in bytes. openraft only counts entries, and ten
//! thousand entries can take anything from a few megabytes to ten gigabytes. A compressed entry
//! takes much longer to apply than its size suggests, so changes count too.
//!
//! It also applies the Raft settings of the cluster spec, which may change at any time.
//!
//! On a nearly full disk it also triggers a snapshot if that frees space, as it does after
//! removals.

use crate::{RaftNode, Tuning, TypeConfig, disk_space::WriteClass};
use openraft::{async_runtime::WatchReceiver, errors::Fatal};
use std::{
    num::NonZeroUsize,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use swarm_store::blocking;
use swarm_types::{RaftConfig, SwarmSpec, validate::complete_swarm};
use tokio::time::Instant;

/// A busy log grows by tens of megabytes in this time.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Measuring the state costs as much as encoding a snapshot, so it is rate-limited.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);
/// A snapshot must free this many bytes plus an eighth of its own size.
const FREED_BYTES_MIN: u64 = 1 << 20;
const FREED_DIVISOR: u64 = 8;
/// A snapshot writes at most this many tasks for each change since the last one.
const TASKS_PER_CHANGE: u64 = 2;
/// This many changes between two checks count as a burst. A snapshot during a burst would soon be
/// outdated, and would keep the replaced objects in memory.
const BURST_CHANGES_MIN: u64 = 1000;
/// A burst postpones a snapshot until the changes reach this multiple of their usual limit.
const BURST_FACTOR: u64 = 6;
/// sled rewrites pages to delete entries, and reuses a segment only about five segments later. So
/// its file grows during a purge.
const PURGE_GROWTH_BYTES_MAX: u64 = 24 << 20;
/// The usual size of a task in a snapshot, which is not compressed.
const TASK_BYTES: u64 = 512;

/// Runs until Raft stops.
pub(crate) async fn run(node: RaftNode, tuning: Tuning, changes_since_snapshot: Arc<AtomicU64>) {
    let metrics = node.raft.metrics();
    let mut ticker = tokio::time::interval(CHECK_INTERVAL);
    let mut compaction = Compaction {
        node,
        tuning,
        changes_since_snapshot,
        checked_changes: 0,
        triggered_at: 0,
        measured_at: None,
    };

    loop {
        ticker.tick().await;
        if compaction.node.roles.has_changed().is_err() {
            return;
        }

        let (snapshot, end) = {
            let metrics = metrics.borrow_watched();
            (
                metrics.snapshot.map_or(0, |s| s.index + 1),
                metrics.last_log_index.map_or(0, |index| index + 1),
            )
        };
        if let Err(stopped) = compaction.check(snapshot, end).await {
            tracing::debug!(%stopped, "log compaction stops");
            return;
        }
    }
}

struct Compaction {
    node: RaftNode,
    tuning: Tuning,
    changes_since_snapshot: Arc<AtomicU64>,
    /// The value of `changes_since_snapshot` at the previous check.
    checked_changes: u64,
    /// The end of the log when a snapshot was last triggered.
    triggered_at: u64,
    /// When the state was last measured.
    measured_at: Option<Instant>,
}

impl Compaction {
    /// `snapshot`: the index after the last entry in the newest snapshot; `end`: the index after
    /// the last one in the log.
    async fn check(&mut self, snapshot: u64, end: u64) -> Result<(), Fatal<TypeConfig>> {
        let Some(newest) = self.newest_bytes().await else { return Ok(()) };
        let changes = self.changes_since_snapshot.load(Ordering::Relaxed);
        let tasks = self.node.store().state().task_count() as u64;
        let next_bytes =
            newest + self.node.log_usage.bytes(snapshot..end) + changes.min(tasks) * TASK_BYTES;
        let purge_growth = self.node.log_usage.bytes(0..end).min(PURGE_GROWTH_BYTES_MAX);
        self.node.disk_space.expect_snapshot(next_bytes + purge_growth);

        let is_low_on_space = self.node.disk_space.check(WriteClass::Addition, next_bytes).is_err();
        let kept_bytes = if is_low_on_space { 0 } else { self.tuning.bytes_for_slow_followers };
        let settings = self.cluster_settings();
        let old_snapshots =
            if is_low_on_space { 0 } else { settings.keep_old_snapshots.unwrap_or(0) };
        self.node.snapshots.set_retention(
            NonZeroUsize::MIN.saturating_add(usize::try_from(old_snapshots).unwrap_or(usize::MAX)),
        );

        let mut kept_from = self.node.log_usage.suffix_start(kept_bytes, snapshot);
        if self.tuning.entries_for_slow_followers == 0 {
            kept_from =
                kept_from.max(snapshot.saturating_sub(settings.log_entries_for_slow_followers));
        }
        if kept_from > 0 && self.node.log_usage.bytes(0..kept_from) > 0 {
            self.node.raft.trigger().purge_log(kept_from - 1).await?;
        }

        // The metrics omit a snapshot in progress, so only entries after the last trigger count.
        let since = self.node.log_usage.bytes(snapshot.max(self.triggered_at)..end);
        let recent_changes = changes.saturating_sub(self.checked_changes);
        self.checked_changes = changes;
        let is_log_large = since >= self.tuning.snapshot_interval_bytes && since >= newest;
        let has_many_changes = changes >= changes_max(&self.tuning, tasks, recent_changes);
        let is_due = is_log_large || has_many_changes;
        let entries = (self.node.store().state().applied() + 1).saturating_sub(snapshot);
        let is_interval_over =
            self.tuning.snapshot_interval == 0 && entries >= settings.snapshot_interval;

        if is_due || is_interval_over || (is_low_on_space && self.would_free_space(newest).await) {
            tracing::debug!(since, newest, is_low_on_space, "a snapshot is due");
            self.node.raft.trigger().snapshot().await?;
            self.triggered_at = end;
        }

        Ok(())
    }

    /// Returns the defaults until the state has a cluster.
    fn cluster_settings(&self) -> RaftConfig {
        let raft = self
            .node
            .store()
            .state()
            .cluster()
            .map(|cluster| cluster.api.spec.raft.clone())
            .unwrap_or_default();
        complete_swarm(SwarmSpec { raft, ..SwarmSpec::default() }).raft
    }

    /// The size of the newest snapshot; `None` on error.
    async fn newest_bytes(&self) -> Option<u64> {
        let snapshots = Arc::clone(&self.node.snapshots);
        // The closure does not run when the runtime is shutting down.
        match blocking::run(move || snapshots.newest_bytes()).await.ok()? {
            Ok(bytes) => Some(bytes),
            Err(error) => {
                tracing::warn!(
                    error = crate::chain(&error),
                    "could not read the size of the newest snapshot"
                );
                None
            }
        }
    }

    /// Whether a new snapshot fits on the disk and is smaller than the files that it replaces.
    async fn would_free_space(&mut self, newest: u64) -> bool {
        if self.measured_at.is_some_and(|at| at.elapsed() < MEASURE_INTERVAL) {
            return false;
        }
        self.measured_at = Some(Instant::now());

        let state = self.node.store().state();
        // An encoding error is reported when the snapshot is written.
        let Ok(Ok(bytes)) = blocking::run(move || state.snapshot_bytes()).await else {
            return false;
        };

        let replaced = newest + self.node.log_usage.bytes(0..u64::MAX);
        let frees_enough = replaced >= bytes + FREED_BYTES_MIN + bytes / FREED_DIVISOR;
        frees_enough && self.node.disk_space.check(WriteClass::Recovery, bytes).is_ok()
    }
}

/// Returns the number of changes at which a snapshot is due. `recent_changes` are those since the
/// previous check.
fn changes_max(tuning: &Tuning, tasks: u64, recent_changes: u64) -> u64 {
    let usual = tuning.snapshot_interval_changes.max(tasks / TASKS_PER_CHANGE);
    if recent_changes < BURST_CHANGES_MIN { usual } else { usual.saturating_mul(BURST_FACTOR) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_of_a_large_service_causes_one_snapshot_at_its_end() {
        for tasks in [150_000, 500_000] {
            // Each task is stored and then reported.
            let changes = 2 * tasks;
            assert!(changes < changes_max(&Tuning::default(), tasks, 20_000));
            assert!(changes >= changes_max(&Tuning::default(), tasks, 10));
        }
    }
}
