//! Defines [`RaftLog`] and [`LogReader`], and reads entries from memory and from the backend.

mod open;
mod storage;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use openraft::entry::RaftEntry;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use crate::backend::{ByteBudget, MetaKey, StoredRecord, StoredRecords};
use crate::codec;
use crate::seal::{Label, RecordKind, Sealer};
use crate::view::LogView;
use crate::writer::{LogStatus, SharedBackend, WriteRequest, with_backend};
use crate::{LogError, LogId, LogTypes, LogUsage, SyncTime, Vote};

/// Limits the entry bytes in one message to a follower, unless a single entry is larger. Heartbeats
/// share its connection.
const REPLICATION_BYTES_MAX: usize = 1024 * 1024;
/// Limits the entry bytes that wait for the disk, unless a single append is larger. A leader
/// commits without its own disk, and a check of the free space does not see these bytes.
const UNSYNCED_BYTES_MAX: usize = 1024 * 1024;

/// The encrypted log of one Raft member. The crate documentation lists its guarantees.
///
/// Dropping the log finishes the queued writes and then closes the database, which
/// [`status`](Self::status) reports.
pub struct RaftLog<C: LogTypes> {
    reader: LogReader<C>,
    requests: mpsc::Sender<WriteRequest>,
    status: watch::Receiver<LogStatus>,
    sync_time: SyncTime,
    /// The sequence number of the last queued append.
    appends: u64,
    /// The sequence number of the last durable append.
    written: Arc<AtomicU64>,
    /// Has one permit for each of [`UNSYNCED_BYTES_MAX`].
    unsynced: Arc<Semaphore>,
    committed: Option<LogId>,
}

/// Reads a log; cheap to clone. Keeps working until the log is closed.
pub struct LogReader<C: LogTypes> {
    shared: Arc<SharedLog<C>>,
}

impl<C: LogTypes> Clone for LogReader<C> {
    fn clone(&self) -> Self {
        LogReader { shared: Arc::clone(&self.shared) }
    }
}

struct SharedLog<C: LogTypes> {
    backend: SharedBackend,
    sealer: Sealer,
    path: PathBuf,
    view: Mutex<LogView<C::Entry>>,
    vote: Mutex<Option<Vote>>,
    /// Whether reads block the caller instead of running on a blocking thread.
    in_place: bool,
}

impl<C: LogTypes> RaftLog<C> {
    /// Reports when the log fails, and when the database is closed and can be reopened.
    pub fn status(&self) -> watch::Receiver<LogStatus> {
        self.status.clone()
    }

    /// If this id is beyond the newest snapshot, the member must be rebuilt from its peers.
    pub fn last_purged(&self) -> Option<LogId> {
        self.reader.shared.view().purged()
    }

    /// The indexes of the entries in the log, including queued ones.
    pub fn index_range(&self) -> Range<u64> {
        let view = self.reader.shared.view();
        let start = view.purged().map_or(0, |purged| purged.index + 1);
        start..view.next_index().unwrap_or(start)
    }

    /// Returns a handle to the size of the log. It stays current after openraft takes the log.
    pub fn usage(&self) -> LogUsage {
        self.reader.shared.view().usage().clone()
    }

    /// Returns a handle to the sync time of the disk. It stays current after openraft takes the
    /// log.
    pub fn sync_time(&self) -> SyncTime {
        self.sync_time.clone()
    }

    /// Waits for capacity in the writer's queue. Sending through the permit neither fails nor
    /// waits, so the view and the queue stay consistent even if the caller is cancelled.
    async fn reserve(&self) -> Result<mpsc::Permit<'_, WriteRequest>, LogError> {
        let permit = self.requests.reserve().await;
        permit.map_err(|_| self.reader.shared.stopped(&self.status))
    }

    /// Waits until a queued write is durable.
    async fn wait(
        &self,
        outcome: oneshot::Receiver<Result<(), Arc<LogError>>>,
    ) -> Result<(), LogError> {
        match outcome.await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(LogError::Stopped {
                path: self.reader.shared.path.clone(),
                source: Some(error),
            }),
            Err(_) => Err(self.reader.shared.stopped(&self.status)),
        }
    }

    fn seal_meta<T: serde::Serialize>(&self, key: MetaKey, value: &T) -> Vec<u8> {
        let plain = codec::encode(value).expect("votes and log ids are plain numbers");
        self.reader.shared.sealer.seal(Label::single(kind_of(key)), &plain)
    }
}

impl<C: LogTypes> LogReader<C>
where
    C::Entry: Clone,
{
    /// Reads the entries of `range` up to `bytes_max` encoded bytes, but at least one entry if any
    /// exists.
    async fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<C::Entry>, LogError> {
        {
            let view = self.shared.view();
            let requested = view.clamp(&range);
            if requested.is_empty() {
                return Ok(Vec::new());
            }

            // Recent entries are in memory, so reading them does not block.
            if requested.start >= view.tail_start() {
                let copied = view.copy(requested, bytes_max).into_iter();
                return Ok(copied.map(|(_, entry)| entry).collect());
            }
        }

        if self.shared.in_place {
            return self.shared.read(&range, bytes_max);
        }

        let shared = Arc::clone(&self.shared);
        match tokio::task::spawn_blocking(move || shared.read(&range, bytes_max)).await {
            Ok(result) => result,
            Err(failed) if failed.is_panic() => std::panic::resume_unwind(failed.into_panic()),
            // The runtime is shutting down.
            Err(_) => Err(LogError::Stopped { path: self.shared.path.clone(), source: None }),
        }
    }
}

impl<C: LogTypes> SharedLog<C> {
    fn view(&self) -> MutexGuard<'_, LogView<C::Entry>> {
        // Poisoned only if an entry's own `clone` panicked, which leaves the view as it was.
        self.view.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn vote(&self) -> MutexGuard<'_, Option<Vote>> {
        self.vote.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn stopped(&self, status: &watch::Receiver<LogStatus>) -> LogError {
        let source = match &*status.borrow() {
            LogStatus::Open => None,
            LogStatus::Failed(error) => Some(Arc::clone(error)),
            LogStatus::Closed(error) => error.clone(),
        };
        LogError::Stopped { path: self.path.clone(), source }
    }
}

impl<C: LogTypes> SharedLog<C>
where
    C::Entry: Clone,
{
    /// Reads older entries from the backend and recent ones from memory. Blocks on the disk.
    fn read(&self, range: &Range<u64>, bytes_max: usize) -> Result<Vec<C::Entry>, LogError> {
        let closed = || LogError::Stopped { path: self.path.clone(), source: None };
        with_backend(
            &self.backend,
            |backend| {
                // The backend's lock prevents deletions within these bounds until the read ends.
                let (stored, recent) = {
                    let view = self.view();
                    let requested = view.clamp(range);
                    let split = view
                        .tail_start()
                        .clamp(requested.start, requested.end.max(requested.start));
                    let recent = if split < requested.end {
                        view.copy(split..requested.end, bytes_max)
                    } else {
                        Vec::new()
                    };
                    (requested.start..split, recent)
                };

                let StoredRecords { records, more } = match stored.is_empty() {
                    true => StoredRecords::default(),
                    false => backend.read(stored.clone(), bytes_max)?,
                };

                let mut budget = ByteBudget::new(bytes_max);
                let mut expected = stored.start;
                let mut entries = Vec::with_capacity(records.len() + recent.len());
                for record in &records {
                    if record.index != expected {
                        return Err(hole(expected, Some(record.index), &self.path));
                    }
                    expected += 1;
                    budget.try_spend(record.bytes.len());
                    entries.push(open_entry::<C>(&self.sealer, record, &self.path)?);
                }

                // The byte limit ended the read, so the recent entries would leave a gap.
                if more {
                    return Ok(entries);
                }
                if expected < stored.end {
                    return Err(hole(expected, None, &self.path));
                }

                let fitting = recent.into_iter().take_while(|(bytes, _)| budget.try_spend(*bytes));
                entries.extend(fitting.map(|(_, entry)| entry));
                Ok(entries)
            },
            closed,
        )
    }
}

/// Decrypts and decodes a stored entry.
fn open_entry<C: LogTypes>(
    sealer: &Sealer,
    record: &StoredRecord,
    path: &Path,
) -> Result<C::Entry, LogError> {
    let index = record.index;
    let corrupt = || LogError::Corrupt { index, path: path.to_path_buf() };
    let plain = sealer.open(Label::entry(index), &record.bytes).map_err(|_| corrupt())?;

    let entry: C::Entry = codec::decode(&plain).map_err(|source| LogError::Decode {
        index,
        path: path.to_path_buf(),
        source,
    })?;

    if entry.log_id().index == index { Ok(entry) } else { Err(corrupt()) }
}

fn hole(expected: u64, found: Option<u64>, path: &Path) -> LogError {
    LogError::Hole { expected, found, path: path.to_path_buf() }
}

fn kind_of(key: MetaKey) -> RecordKind {
    match key {
        MetaKey::Vote => RecordKind::Vote,
        MetaKey::Purged => RecordKind::Purged,
        MetaKey::Committed => RecordKind::Committed,
        MetaKey::Layout => unreachable!("the layout is read before there is a key, so not sealed"),
    }
}
