//! The writer thread: performs all writes in order, and groups queued writes under one sync.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};

use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{mpsc, watch};

use crate::backend::{LogBackend, MetaKey, PurgeStep, StoredRecord};
use crate::seal::{Label, Sealer};
use crate::{LogError, SyncTime};

/// Few entries are in flight, so the queue is usually short. A full queue makes the sender wait.
pub(crate) const WRITES_QUEUED_MAX: usize = 64;
/// Limits the entry bytes under one sync, so that the first write of a group does not wait too
/// long.
const GROUP_BYTES_MAX: usize = 4 * 1024 * 1024;

#[derive(Debug, Clone)]
pub enum LogStatus {
    Open,
    /// A write failed and the log accepts no more writes. The member must stop.
    Failed(Arc<LogError>),
    /// The database is closed and may be reopened or wiped. Carries the failure, if any.
    Closed(Option<Arc<LogError>>),
}

/// Called on the writer thread once the write is durable, or failed.
pub(crate) type WriteCallback = Box<dyn FnOnce(Result<(), Arc<LogError>>) + Send>;

pub(crate) struct WriteRequest {
    pub(crate) write: Write,
    /// Whether the write must be durable before `done` is called.
    pub(crate) durable: bool,
    pub(crate) done: Option<WriteCallback>,
}

pub(crate) enum Write {
    /// Encoded entries. The writer thread encrypts them.
    Append {
        /// The sequence number of the append, published once it is stored.
        number: u64,
        records: Vec<StoredRecord>,
    },
    Truncate {
        from: u64,
    },
    Purge {
        upto: u64,
        sealed: Vec<u8>,
    },
    Meta {
        key: MetaKey,
        sealed: Vec<u8>,
    },
}

impl Write {
    fn entry_bytes(&self) -> usize {
        match self {
            Write::Append { records, .. } => records.iter().map(|record| record.bytes.len()).sum(),
            Write::Truncate { .. } | Write::Purge { .. } | Write::Meta { .. } => 0,
        }
    }
}

/// The backend that the writer and the readers share; `None` once the log is closed.
///
/// Deletions take the lock exclusively. So the entries within the log's bounds stay readable while
/// a reader holds the lock.
pub(crate) type SharedBackend = Arc<RwLock<Option<Box<dyn LogBackend>>>>;

/// Runs a read or an append on the backend.
pub(crate) fn with_backend<T>(
    backend: &SharedBackend,
    operation: impl FnOnce(&dyn LogBackend) -> Result<T, LogError>,
    closed: impl FnOnce() -> LogError,
) -> Result<T, LogError> {
    // A poisoned lock means that decoding an entry panicked. The backend is intact.
    let guard = backend.read().unwrap_or_else(PoisonError::into_inner);
    match guard.as_deref() {
        Some(backend) => operation(backend),
        None => Err(closed()),
    }
}

/// Runs until all request senders are dropped.
pub(crate) struct Writer {
    pub(crate) backend: SharedBackend,
    pub(crate) sealer: Sealer,
    pub(crate) requests: mpsc::Receiver<WriteRequest>,
    /// Number of the last append that is stored.
    pub(crate) written: Arc<AtomicU64>,
    pub(crate) status: watch::Sender<LogStatus>,
    pub(crate) sync_time: SyncTime,
    /// Simulated time that is added to each sync.
    pub(crate) latency: Duration,
    /// Entries up to this index are durably purged, but not all deleted yet.
    pub(crate) purge_upto: Option<u64>,
    /// The failure after which nothing is written.
    pub(crate) failed: Option<Arc<LogError>>,
    pub(crate) path: PathBuf,
}

impl Writer {
    pub(crate) fn run(mut self) {
        while let Some(first) = self.next() {
            let group = self.collect_group(first);
            self.perform(group);
        }
        self.close();
    }

    /// Like [`run`](Self::run), on the runtime of the caller. `latency` says how long the next
    /// write takes.
    pub(crate) async fn run_in_place(mut self, mut latency: impl FnMut() -> Duration) {
        loop {
            while let Some(upto) = self.purge_upto {
                self.purge_step(upto);
            }

            let Some(first) = self.requests.recv().await else { break };
            self.latency = latency();
            tokio::time::sleep(self.latency).await;

            let group = self.collect_group(first);
            self.perform(group);
        }

        self.close();
    }

    /// Waits for the next request, deleting purged entries meanwhile.
    fn next(&mut self) -> Option<WriteRequest> {
        while let Some(upto) = self.purge_upto {
            match self.requests.try_recv() {
                Ok(request) => return Some(request),
                Err(TryRecvError::Disconnected) => return None,
                Err(TryRecvError::Empty) => self.purge_step(upto),
            }
        }

        self.requests.blocking_recv()
    }

    /// Collects the queued requests that can share a sync with `first`.
    fn collect_group(&mut self, first: WriteRequest) -> Vec<WriteRequest> {
        let mut bytes = first.write.entry_bytes();
        let mut group = vec![first];
        while bytes < GROUP_BYTES_MAX && group.len() < WRITES_QUEUED_MAX {
            let Ok(request) = self.requests.try_recv() else { break };
            bytes += request.write.entry_bytes();
            group.push(request);
        }
        group
    }

    fn perform(&mut self, group: Vec<WriteRequest>) {
        let mut waiting = Vec::with_capacity(group.len());
        let mut written = None;
        let mut purged = None;
        let mut result = Ok(());
        let mut durable = false;
        for WriteRequest { write, durable: needs_sync, done } in group {
            waiting.extend(done);
            durable |= needs_sync;
            match &write {
                Write::Append { number, .. } => written = Some(*number),
                Write::Purge { upto, .. } => purged = Some(*upto),
                Write::Truncate { .. } | Write::Meta { .. } => {}
            }

            if result.is_ok() {
                result = self.store(write);
            }
        }

        if durable && result.is_ok() {
            let begun = Instant::now();
            result = self.sync();
            self.record_sync(begun.elapsed() + self.latency);
        }

        match result {
            Ok(()) => {
                if let Some(number) = written {
                    self.written.store(number, Ordering::Release);
                }
                self.purge_upto = self.purge_upto.max(purged);
                for done in waiting {
                    done(Ok(()));
                }
            }
            Err(error) => {
                let error = self.fail(error);
                for done in waiting {
                    done(Err(Arc::clone(&error)));
                }
            }
        }
    }

    fn store(&self, write: Write) -> Result<(), LogError> {
        match write {
            Write::Append { mut records, .. } => {
                for record in &mut records {
                    record.bytes = self.sealer.seal(Label::entry(record.index), &record.bytes);
                }
                self.write(|backend| backend.append(&records))
            }
            Write::Truncate { from } => self.delete(|backend| backend.truncate(from)),
            Write::Purge { sealed, .. } => {
                self.write(|backend| backend.put_meta(MetaKey::Purged, &sealed))
            }
            Write::Meta { key, sealed } => self.write(|backend| backend.put_meta(key, &sealed)),
        }
    }

    fn sync(&self) -> Result<(), LogError> {
        self.write(|backend| backend.sync())
    }

    fn record_sync(&mut self, took: Duration) {
        let was_slow = self.sync_time.is_slow();
        self.sync_time.record(took);
        let is_slow = self.sync_time.is_slow();

        let average = self.sync_time.average();
        let path = self.path.display();
        if is_slow && !was_slow {
            tracing::warn!(
                %path,
                ?average,
                "the disk of the log is slow: each change of the cluster waits for it to sync"
            );
        } else if was_slow && !is_slow {
            tracing::info!(%path, ?average, "the disk of the log is fast enough again");
        }
    }

    fn purge_step(&mut self, upto: u64) {
        match self.delete(|backend| backend.purge(upto)) {
            Ok(PurgeStep::More) => {}
            Ok(PurgeStep::Done) => self.purge_upto = None,
            Err(error) => {
                self.fail(error);
            }
        }
    }

    /// Runs a write that allows concurrent reads.
    fn write<T>(
        &self,
        operation: impl FnOnce(&dyn LogBackend) -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        self.check()?;
        with_backend(&self.backend, operation, || self.stopped())
    }

    /// Runs a deletion, which excludes concurrent reads.
    fn delete<T>(
        &self,
        operation: impl FnOnce(&dyn LogBackend) -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        self.check()?;

        let guard = self.backend.write().unwrap_or_else(PoisonError::into_inner);
        match guard.as_deref() {
            Some(backend) => operation(backend),
            None => Err(self.stopped()),
        }
    }

    /// Rejects all writes after a failure. A retry would be unsafe, because the kernel reports a
    /// lost page only once.
    fn check(&self) -> Result<(), LogError> {
        if self.failed.is_some() { Err(self.stopped()) } else { Ok(()) }
    }

    fn stopped(&self) -> LogError {
        LogError::Stopped { path: self.path.clone(), source: self.failed.clone() }
    }

    fn fail(&mut self, error: LogError) -> Arc<LogError> {
        let error = Arc::new(error);
        if self.failed.is_none() {
            tracing::error!(
                path = %self.path.display(),
                error = &*error as &(dyn std::error::Error + 'static),
                "the log failed and accepts no more writes"
            );
            self.failed = Some(Arc::clone(&error));
            self.purge_upto = None;
            self.status.send_replace(LogStatus::Failed(Arc::clone(&error)));
        }
        error
    }

    /// Syncs the remaining writes and closes the database.
    fn close(mut self) {
        if self.failed.is_none()
            && let Err(error) = self.sync()
        {
            self.fail(error);
        }

        let backend = self.backend.write().unwrap_or_else(PoisonError::into_inner).take();
        drop(backend);
        self.status.send_replace(LogStatus::Closed(self.failed));
    }
}

#[cfg(test)]
mod tests;
