//! Opens a log, and verifies all its records before Raft uses any of them.

use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::sync::{Semaphore, mpsc, watch};

use super::{LogReader, RaftLog, SharedLog, UNSYNCED_BYTES_MAX, hole, kind_of, open_entry};
use crate::backend::{LogBackend, MetaKey};
use crate::files::{self, LOG_DIR};
use crate::seal::{KeyId, Label, Sealer};
use crate::view::{LogView, TailEntry};
use crate::writer::{LogStatus, WRITES_QUEUED_MAX, Writer};
use crate::{Keys, LogError, LogId, LogTypes, SledBackend, SyncTime, codec, wipe};

/// The version of the record layout in the backend.
const LAYOUT: u8 = 1;
/// Bytes read at once while checking the log.
const CHECK_BYTES: usize = 1024 * 1024;

impl<C: LogTypes> RaftLog<C> {
    /// Opens or creates the log in the state directory `dir`, and verifies every entry. `keys` must
    /// belong to the same directory.
    ///
    /// Requires a tokio runtime. If the future is dropped, the database closes shortly afterwards.
    ///
    /// # Errors
    /// [`LogError::needs_rebuild`] says whether the data is lost.
    pub async fn open(dir: &Path, keys: &Keys) -> Result<RaftLog<C>, LogError> {
        let dir = dir.to_path_buf();
        let path = dir.join(LOG_DIR);
        let sealer = keys.sealer();
        let database = path.clone();

        let opened = tokio::task::spawn_blocking(move || {
            wipe::remove_discarded(&dir, LOG_DIR)?;
            start(Box::new(SledBackend::open(&database)?), sealer)
        });

        opened.await.unwrap_or_else(|failed| match failed.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down.
            Err(_) => Err(LogError::Stopped { path, source: None }),
        })
    }

    /// Opens a log that uses no threads, for deterministic simulation. Reads and writes run on the
    /// caller's runtime. `latency` returns the time until the next write reaches the backend.
    pub fn open_in_place(
        backend: Box<dyn LogBackend>,
        keys: &Keys,
        latency: impl FnMut() -> Duration + Send + 'static,
    ) -> Result<RaftLog<C>, LogError> {
        let (log, writer) = prepare(backend, keys.sealer(), true)?;
        tokio::spawn(writer.run_in_place(latency));
        Ok(log)
    }
}

/// Checks the log and starts its writer.
fn start<C: LogTypes>(
    backend: Box<dyn LogBackend>,
    sealer: Sealer,
) -> Result<RaftLog<C>, LogError> {
    let path = backend.path().to_path_buf();
    let (log, writer) = prepare(backend, sealer, false)?;

    let started =
        std::thread::Builder::new().name("raftlog-writer".to_owned()).spawn(move || writer.run());
    started.map_err(files::failed("start the writer thread of", &path))?;
    Ok(log)
}

/// Verifies the log, and returns it with a writer that does not run yet.
fn prepare<C: LogTypes>(
    backend: Box<dyn LogBackend>,
    sealer: Sealer,
    in_place: bool,
) -> Result<(RaftLog<C>, Writer), LogError> {
    let path = backend.path().to_path_buf();
    let stored = LogVerifier { backend: backend.as_ref(), sealer: &sealer, path: &path };
    stored.check_layout()?;
    let vote = stored.meta(MetaKey::Vote)?;
    let purged: Option<LogId> = stored.meta(MetaKey::Purged)?;
    let committed = stored.meta(MetaKey::Committed)?;
    let view = stored.check_entries::<C>(purged)?;

    let (requests, requests_rx) = mpsc::channel(WRITES_QUEUED_MAX);
    let (status_tx, status) = watch::channel(LogStatus::Open);
    let backend = Arc::new(RwLock::new(Some(backend)));
    let written = Arc::new(AtomicU64::new(0));
    let sync_time = SyncTime::default();
    let writer = Writer {
        backend: Arc::clone(&backend),
        sealer: sealer.clone(),
        requests: requests_rx,
        written: Arc::clone(&written),
        status: status_tx,
        sync_time: sync_time.clone(),
        latency: Duration::ZERO,
        // A crash may have come between a purge and its deletions.
        purge_upto: purged.map(|purged| purged.index),
        failed: None,
        path: path.clone(),
    };

    let log = RaftLog {
        reader: LogReader {
            shared: Arc::new(SharedLog {
                backend,
                sealer,
                path,
                view: Mutex::new(view),
                vote: Mutex::new(vote),
                in_place,
            }),
        },
        requests,
        status,
        sync_time,
        appends: 0,
        written,
        unsynced: Arc::new(Semaphore::new(UNSYNCED_BYTES_MAX)),
        committed,
    };
    Ok((log, writer))
}

/// Verifies the records of a log that is being opened.
struct LogVerifier<'a> {
    backend: &'a dyn LogBackend,
    sealer: &'a Sealer,
    path: &'a Path,
}

impl LogVerifier<'_> {
    /// Checks the stored layout version and key id, or writes them to an empty database.
    fn check_layout(&self) -> Result<(), LogError> {
        let path = || self.path.to_path_buf();
        let Some(found) = self.backend.get_meta(MetaKey::Layout)? else {
            // The layout record is synced first, so a database without it must be empty.
            let is_empty = self.backend.read(0..u64::MAX, 0)?.records.is_empty();
            if !is_empty {
                return Err(self.corrupt(MetaKey::Layout));
            }

            let mut layout = vec![LAYOUT];
            layout.extend_from_slice(&self.sealer.key_id());
            self.backend.put_meta(MetaKey::Layout, &layout)?;
            return self.backend.sync();
        };

        match found.split_first() {
            Some((&LAYOUT, key_id)) if self.sealer.has_key(key_id) => Ok(()),
            Some((&LAYOUT, key_id)) if key_id.len() == size_of::<KeyId>() => {
                Err(LogError::WrongKey { path: path() })
            }
            Some((&LAYOUT, _)) | None => Err(self.corrupt(MetaKey::Layout)),
            Some((&found, _)) => Err(LogError::Layout { found, known: LAYOUT, path: path() }),
        }
    }

    fn meta<T: DeserializeOwned>(&self, key: MetaKey) -> Result<Option<T>, LogError> {
        let Some(sealed) = self.backend.get_meta(key)? else {
            return Ok(None);
        };

        let plain = self
            .sealer
            .open(Label::single(kind_of(key)), &sealed)
            .map_err(|_| self.corrupt(key))?;
        let value = codec::decode(&plain).map_err(|source| LogError::DecodeMeta {
            record: key,
            path: self.path.to_path_buf(),
            source,
        })?;
        Ok(Some(value))
    }

    /// Checks that all entries after the purged ones are consecutive and authentic.
    fn check_entries<C: LogTypes>(
        &self,
        purged: Option<LogId>,
    ) -> Result<LogView<C::Entry>, LogError> {
        let mut view = LogView::new(purged);
        let mut expected = purged.map_or(0, |purged| purged.index + 1);
        let mut more = true;
        while more {
            let found = self.backend.read(expected..u64::MAX, CHECK_BYTES)?;
            more = found.more;
            for record in &found.records {
                if record.index != expected {
                    return Err(hole(expected, Some(record.index), self.path));
                }
                expected += 1;

                let stored = TailEntry {
                    entry: open_entry::<C>(self.sealer, record, self.path)?,
                    encoded_bytes: record.bytes.len(),
                    write: 0,
                };
                view.append([stored], 0);
            }
        }

        // Removes the chunks of an unacknowledged entry that a crash left incomplete.
        self.backend.truncate(expected)?;
        self.backend.sync()?;
        Ok(view)
    }

    fn corrupt(&self, record: MetaKey) -> LogError {
        LogError::CorruptMeta { record, path: self.path.to_path_buf() }
    }
}
