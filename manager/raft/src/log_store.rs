//! Adapts the log to openraft: saves syncs, and guards the purge.
//!
//! Invariants:
//! - The log is purged only up to the newest snapshot file. openraft treats the in-memory state as
//!   a snapshot, but a restart loses it.
//! - A vote costs one sync. Its committed flag is synced with the next write, unless earlier
//!   entries still wait for the disk.

use crate::{Entry, TypeConfig};
use openraft::{
    EntryPayload, LogState, OptionalSend,
    storage::{IOFlushed, RaftLogStorage},
};
use std::{io, sync::Arc};
use swarm_raftlog::{LogId, LogReader, RaftLog, SnapshotStore, Vote};

/// The commit index is saved once per this many entries. A stale index only makes a restarted
/// manager apply the last entries later. After a membership change every commit is saved for this
/// many entries, because a restarted manager must know of demotions before it accepts Raft
/// messages.
const COMMIT_SAVE_ENTRIES: u64 = 64;

pub(crate) struct LogStore {
    log: RaftLog<TypeConfig>,
    snapshots: Arc<SnapshotStore<TypeConfig>>,
    saved_committed: Option<LogId>,
    /// Index of the last membership entry that was appended since the start.
    membership_index: u64,
}

impl LogStore {
    pub(crate) fn new(log: RaftLog<TypeConfig>, snapshots: Arc<SnapshotStore<TypeConfig>>) -> Self {
        Self { log, snapshots, saved_committed: None, membership_index: 0 }
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader<TypeConfig>;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        self.log.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.log.get_log_reader().await
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        if vote.is_committed() {
            // A committed vote names an elected leader. It becomes durable no later than the
            // entries that this manager acknowledges next.
            self.log.save_vote_with_next_sync(vote).await
        } else {
            self.log.save_vote(vote).await
        }
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let is_due = |saved_committed: LogId, now: LogId| {
            now.index >= saved_committed.index + COMMIT_SAVE_ENTRIES
                || saved_committed.index < self.membership_index + COMMIT_SAVE_ENTRIES
        };
        if let (Some(saved_committed), Some(now)) = (self.saved_committed, committed)
            && !is_due(saved_committed, now)
        {
            return Ok(());
        }

        self.saved_committed = committed;
        self.log.save_committed(committed).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.log.read_committed().await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        if let Some(entry) =
            entries.iter().rfind(|entry| matches!(entry.payload, EntryPayload::Membership(_)))
        {
            self.membership_index = entry.log_id.index;
        }

        self.log.append(entries, callback).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.log.truncate_after(last).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let covered_end = self.snapshots.covered_end();
        if log_id.index >= covered_end {
            tracing::error!(
                index = log_id.index,
                covered_end,
                "the log keeps entries that no snapshot file holds"
            );
            return Ok(());
        }

        self.log.purge(log_id).await
    }
}
