//! Implements openraft's storage traits for the log.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{AnyError, LogIdOptionExt, LogState, OptionalSend, RaftLogReader, entry::RaftEntry};
use swarm_types::limits::ENTRY_BYTES_MAX;
use tokio::sync::{mpsc, oneshot};

use super::{LogReader, REPLICATION_BYTES_MAX, RaftLog, UNSYNCED_BYTES_MAX};
use crate::backend::{MetaKey, StoredRecord};
use crate::view::TailEntry;
use crate::writer::{Write, WriteRequest};
use crate::{LogError, LogId, LogTypes, Vote, codec};

impl<C> RaftLogReader<C> for LogReader<C>
where
    C: LogTypes,
    C::Entry: Clone,
{
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<C::Entry>> {
        self.read(half_open(&range), usize::MAX).await.map_err(|error| io_error(&error))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<C::Entry>> {
        self.read(start..end, REPLICATION_BYTES_MAX).await.map_err(|error| io_error(&error))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(*self.shared.vote())
    }
}

impl<C> RaftLogReader<C> for RaftLog<C>
where
    C: LogTypes,
    C::Entry: Clone,
{
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<C::Entry>> {
        self.reader.try_get_log_entries(range).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<C::Entry>> {
        self.reader.limited_get_log_entries(start, end).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.reader.read_vote().await
    }
}

impl<C> RaftLogStorage<C> for RaftLog<C>
where
    C: LogTypes,
    C::Entry: Clone,
{
    type LogReader = LogReader<C>;

    async fn get_log_state(&mut self) -> io::Result<LogState<C>> {
        let view = self.reader.shared.view();
        Ok(LogState { last_purged_log_id: view.purged(), last_log_id: view.last() })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.reader.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.write_vote(vote).await.map_err(|error| io_error(&error))?;
        *self.reader.shared.vote() = Some(*vote);
        Ok(())
    }

    /// Becomes durable with the next sync. After a crash an older id may be read back. The entries
    /// in between are then applied when the leader sends its commit index.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if let Some(log_id) = committed {
            let written = self.write_with_next_sync(MetaKey::Committed, &log_id).await;
            written.map_err(|error| io_error(&error))?;
            self.committed = committed;
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<C>) -> io::Result<()>
    where
        I: IntoIterator<Item = C::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        // Purged entries are in a snapshot already, so they are ignored.
        let purged = self.reader.shared.view().purged();
        let entries = entries
            .into_iter()
            .filter(|entry| Some(entry.log_id().index) > purged.map(|purged| purged.index))
            .collect();

        self.append_entries(entries, callback).await.map_err(|error| io_error(&error))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.truncate_from(last.next_index()).await.map_err(|error| io_error(&error))
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        if self.reader.shared.view().purged() >= Some(log_id) {
            return Ok(());
        }

        let write =
            Write::Purge { upto: log_id.index, sealed: self.seal_meta(MetaKey::Purged, &log_id) };
        let permit = self.reserve().await.map_err(|error| io_error(&error))?;

        // The entries are hidden before they are deleted. Waiting is unnecessary: the writer
        // deletes only after the purge is durable.
        self.reader.shared.view().purge(log_id);
        permit.send(WriteRequest { write, durable: true, done: None });
        Ok(())
    }
}

impl<C> RaftLog<C>
where
    C: LogTypes,
    C::Entry: Clone,
{
    /// Stores a vote with the next sync, before all later writes. After a crash the previous vote
    /// may be read back.
    ///
    /// Syncs at once if entries wait for the disk, because openraft acknowledges all earlier
    /// entries when a vote is saved.
    pub async fn save_vote_with_next_sync(&mut self, vote: &Vote) -> io::Result<()> {
        if self.written.load(Ordering::Acquire) < self.appends {
            return self.save_vote(vote).await;
        }

        self.write_with_next_sync(MetaKey::Vote, vote).await.map_err(|error| io_error(&error))?;
        *self.reader.shared.vote() = Some(*vote);
        Ok(())
    }

    async fn write_with_next_sync<T: serde::Serialize>(
        &self,
        key: MetaKey,
        value: &T,
    ) -> Result<(), LogError> {
        let write = Write::Meta { key, sealed: self.seal_meta(key, value) };
        self.reserve().await?.send(WriteRequest { write, durable: false, done: None });
        Ok(())
    }

    /// Makes the entries readable at once, and calls back when they are durable.
    async fn append_entries(
        &mut self,
        entries: Vec<C::Entry>,
        callback: IOFlushed<C>,
    ) -> Result<(), LogError> {
        let records = self.encode(&entries)?;
        if records.is_empty() {
            callback.io_completed(Ok(()));
            return Ok(());
        }

        // An append above the limit takes all permits, because it could never get more.
        let bytes =
            records.iter().map(|record| record.bytes.len()).sum::<usize>().min(UNSYNCED_BYTES_MAX);
        let unsynced = Arc::clone(&self.unsynced)
            .acquire_many_owned(bytes as u32)
            .await
            .expect("the semaphore is never closed");
        let number = self.appends + 1;
        let permit = self.reserve().await?;

        let tail = entries.into_iter().zip(&records).map(|(entry, record)| TailEntry {
            entry,
            encoded_bytes: record.bytes.len(),
            write: number,
        });
        let written = self.written.load(Ordering::Acquire);
        self.reader.shared.view().append(tail, written);

        permit.send(WriteRequest {
            write: Write::Append { number, records },
            durable: true,
            done: Some(Box::new(move |result| {
                drop(unsynced);
                callback.io_completed(result.map_err(|error| io_error(&error)));
            })),
        });
        self.appends = number;
        Ok(())
    }

    /// Encodes entries, which must continue the log without a gap.
    fn encode(&self, entries: &[C::Entry]) -> Result<Vec<StoredRecord>, LogError> {
        let mut expected = self.reader.shared.view().next_index();
        let mut records = Vec::with_capacity(entries.len());
        for entry in entries {
            let index = entry.log_id().index;
            if let Some(expected) = expected
                && expected != index
            {
                return Err(LogError::NotConsecutive {
                    expected,
                    given: index,
                    path: self.reader.shared.path.clone(),
                });
            }
            expected = Some(index + 1);

            let bytes =
                codec::encode(entry).map_err(|source| LogError::Encode { index, source })?;
            if bytes.len() > ENTRY_BYTES_MAX {
                return Err(LogError::TooLarge {
                    index,
                    bytes: bytes.len(),
                    bytes_max: ENTRY_BYTES_MAX,
                });
            }
            records.push(StoredRecord { index, bytes });
        }

        Ok(records)
    }

    /// Removes the entries from the index `from` on, and waits until that is durable.
    pub async fn truncate_from(&mut self, from: u64) -> Result<(), LogError> {
        let before = match from.checked_sub(1) {
            Some(index) => self.log_id_at(index).await?,
            None => None,
        };

        let permit = self.reserve().await?;
        self.reader.shared.view().truncate(from, before);
        let outcome = send(permit, Write::Truncate { from });
        self.wait(outcome).await
    }

    async fn write_vote(&self, vote: &Vote) -> Result<(), LogError> {
        let write = Write::Meta { key: MetaKey::Vote, sealed: self.seal_meta(MetaKey::Vote, vote) };
        let outcome = send(self.reserve().await?, write);
        self.wait(outcome).await
    }

    /// The id of the entry at `index`, or `None` if it is not in the log.
    async fn log_id_at(&self, index: u64) -> Result<Option<LogId>, LogError> {
        let entries = self.reader.read(index..index + 1, usize::MAX).await?;
        Ok(entries.first().map(|entry| entry.log_id()))
    }
}

/// Queues a durable write. The receiver gets its result.
fn send(
    permit: mpsc::Permit<'_, WriteRequest>,
    write: Write,
) -> oneshot::Receiver<Result<(), Arc<LogError>>> {
    let (done, outcome) = oneshot::channel();
    permit.send(WriteRequest {
        write,
        durable: true,
        // The write still happens if the caller was cancelled.
        done: Some(Box::new(move |result| drop(done.send(result)))),
    });
    outcome
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(&start) => start,
        Bound::Excluded(&start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(&end) => end.saturating_add(1),
        Bound::Excluded(&end) => end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

/// openraft shows only the text of the outermost error, so that text includes the sources.
fn io_error(error: &LogError) -> io::Error {
    io::Error::other(AnyError::new(error))
}
