//! Stores the log in sled 0.34, and adds the guarantees that sled lacks.
//!
//! - `flush` only starts write-back on Linux (sled issue 1452). [`LogBackend::sync`] adds an
//!   `fdatasync`.
//! - sled writes a page larger than a quarter of a segment to an unsynced blob file. A leaf holds
//!   up to about 20 values, so values are [`chunks`] of 16 KiB. Blob files are synced too, in case
//!   one appears.
//! - sled reuses a segment once a later segment is full, and assumes that the later one is durable.
//!   So at most [`UNSYNCED_BYTES_MAX`] of values change between two syncs, which stays below one
//!   segment including sled's overhead.
//! - Syncing sled's growing file is expensive. Small changes become durable in a fixed-size
//!   [`write_ahead_journal`] instead.
//! - sled rewrites each value several times, and its file rarely shrinks. Large records are in the
//!   [`value_log`] instead.
//! - Nothing is written after a failed sync. The next open drops the page cache, which may hold the
//!   lost writes.
//! - Damaged pages make sled panic. The backend catches the panic and stops using the database.
//! - Damage can also make sled silently open an earlier state. The [`mark`] detects that.

mod chunks;
mod mark;
mod value_log;
mod write_ahead_journal;

use std::any::Any;
use std::fs::File;
use std::io::ErrorKind;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::LogError;
use crate::backend::{ByteBudget, LogBackend, MetaKey, PurgeStep, StoredRecord, StoredRecords};
use crate::files;
use chunks::{RecordReader, key};
use mark::{Mark, MarkFile, fingerprint};
use value_log::{Location, ValueLog};
use write_ahead_journal::{Journal, Op};

/// sled's unit of allocation and reuse. It cannot change for an existing database.
pub(crate) const SEGMENT_BYTES: usize = 4 * 1024 * 1024;
/// Value bytes that may change between two syncs of sled itself.
const UNSYNCED_BYTES_MAX: usize = 256 * 1024;
/// The cost of a change in sled's log besides its value: key, page header, and a share of an index
/// node.
const CHANGE_OVERHEAD_BYTES: usize = 64;
/// sled's default is 1 GiB. The log caches recent entries itself.
const PAGE_CACHE_BYTES: u64 = 4 * 1024 * 1024;
/// How long to wait for a database that is in use. sled's own threads, and a child process between
/// `fork` and `exec`, hold the lock for some milliseconds after it was closed.
const LOCK_WAIT: Duration = Duration::from_secs(1);
const LOCK_RETRY: Duration = Duration::from_millis(10);
/// The free disk space required to open the database. sled writes its recovery snapshot on every
/// start. If the disk fills during that write, the database may never open again (measured: once in
/// five rounds).
pub(crate) const FREE_BYTES_TO_OPEN: usize = 4 * 1024 * 1024;
/// Keys deleted by one step of purging: 2 to 4 ms.
const PURGE_KEYS_PER_STEP: usize = 512;
/// Keys collected at once during a truncation.
const TRUNCATE_KEYS_PER_STEP: usize = 1024;

/// A metadata record starts with its version: the number of times it was stored.
const VERSION_BYTES: usize = 8;
/// The key under which sled stores the number of the last journal frame that it contains.
const FRAME_KEY: &str = "frame";

/// A log in a sled database of its own.
pub struct SledBackend {
    path: PathBuf,
    /// `None` only while dropping.
    database: Option<Database>,
    value_log: ValueLog,
    unsynced_bytes: AtomicUsize,
    /// sled panicked: its locks and buffers are in an unknown state.
    broken: AtomicBool,
    marker: Mutex<MarkState>,
    /// `None` only while opening.
    journal: Mutex<Option<Journal>>,
}

/// The mark in the file, and the mark to write after the next sync.
struct MarkState {
    file: MarkFile,
    pending: Mark,
    /// The next write of the mark must be durable.
    must_sync: bool,
    /// No mark on the disk names an entry up to this index.
    purged: Option<u64>,
}

struct Database {
    db: sled::Db,
    log: sled::Tree,
    meta: sled::Tree,
    /// sled's own file, opened a second time for `fdatasync`.
    file: File,
    blobs: PathBuf,
}

impl std::fmt::Debug for SledBackend {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SledBackend").field("path", &self.path).finish_non_exhaustive()
    }
}

impl SledBackend {
    /// Opens or creates the database in `path`. Blocks on the disk.
    ///
    /// # Errors
    /// [`LogError::Damaged`] if sled cannot read its files, [`LogError::Reverted`] if durable data
    /// is missing, [`LogError::InUse`] if the database stays open elsewhere.
    pub fn open(path: &Path) -> Result<SledBackend, LogError> {
        files::ensure_dir(path)?;
        files::require_free_space(path, FREE_BYTES_TO_OPEN)?;

        // The previous process may have exited after a failed sync.
        for file in [path.join("db"), path.join("journal"), mark_path(path)] {
            files::drop_page_cache(&file)?;
        }

        let marker = MarkFile::open(&mark_path(path), path.join("db").exists())?;
        let mut backend = SledBackend {
            path: path.to_path_buf(),
            database: None,
            value_log: ValueLog::open(&path.join("values"))?,
            unsynced_bytes: AtomicUsize::new(0),
            broken: AtomicBool::new(false),
            marker: Mutex::new(MarkState {
                pending: *marker.written(),
                file: marker,
                must_sync: false,
                purged: None,
            }),
            journal: Mutex::new(None),
        };
        let database = backend.open_with_retry()?;
        backend.database = Some(database);

        let journal = backend.replay(&path.join("journal"))?;
        backend.check_mark()?;
        *backend.journal() = Some(journal);
        backend.checkpoint()?;

        // sled creates its files and replaces its recovery snapshot without syncing the directory.
        // Segments that the new snapshot marks as free must not be reused before the snapshot is
        // durable.
        sync_files(path)?;
        Ok(backend)
    }

    /// Opens the database, and retries for [`LOCK_WAIT`] while it is locked.
    fn open_with_retry(&self) -> Result<Database, LogError> {
        let deadline = Instant::now() + LOCK_WAIT;
        loop {
            match self.guard("open", || Database::open(&self.path)) {
                Err(LogError::InUse { .. }) if Instant::now() < deadline => {
                    // sled offers no blocking lock.
                    std::thread::sleep(LOCK_RETRY);
                }
                opened => return opened,
            }
        }
    }

    /// Applies the journal frames that sled may lack.
    fn replay(&self, path: &Path) -> Result<Journal, LogError> {
        let last = self.guard("read a record of", || self.database().meta.get(FRAME_KEY))?;
        let last = match last.as_deref().map(<[u8; 8]>::try_from) {
            None => 0,
            Some(Ok(number)) => u64::from_be_bytes(number),
            Some(Err(_)) => {
                return Err(
                    self.damaged("read a record of", "the frame number is truncated".to_owned())
                );
            }
        };

        let (journal, frames) = Journal::open(path, last)?;
        for frame in frames {
            for op in frame.ops {
                match op {
                    Op::Append(record) => self.store(&record)?,
                    Op::Truncate { from } => self.delete_from(from)?,
                    Op::Meta { key, value } => self.put(key.name(), &value)?,
                }
            }
            self.put(FRAME_KEY, &frame.number.to_be_bytes())?;
        }

        Ok(journal)
    }

    fn journal(&self) -> MutexGuard<'_, Option<Journal>> {
        self.journal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn with_journal(&self, update: impl FnOnce(&mut Journal)) {
        if let Some(journal) = &mut *self.journal() {
            update(journal);
        }
    }

    /// Syncs sled itself and rewinds the journal.
    fn checkpoint(&self) -> Result<(), LogError> {
        let database = self.database();
        self.guard("flush", || database.db.flush())?;
        sync_blobs(&database.blobs)?;
        database.file.sync_data().map_err(files::failed("sync", &self.path.join("db")))?;

        self.unsynced_bytes.store(0, Ordering::Relaxed);
        self.with_journal(Journal::rewind);
        Ok(())
    }

    /// Records in the mark that all writes so far are durable.
    fn raise_mark(&self) -> Result<(), LogError> {
        let mut marker = self.marker();
        let MarkState { file, pending, must_sync, .. } = &mut *marker;

        // Elections depend on the vote, so its mark is synced. That happens with the next sync,
        // because a vote waits for this one. The mark of entries may lose its last seconds.
        let has_vote = pending.without_committed() != file.written().without_committed();
        let durable = std::mem::replace(must_sync, has_vote);
        file.write(pending, durable)
    }

    fn store(&self, record: &StoredRecord) -> Result<(), LogError> {
        chunks::split(record).try_for_each(|(key, value)| self.insert(&key, &value))
    }

    fn put(&self, name: &str, value: &[u8]) -> Result<(), LogError> {
        self.guard("write a record to", || self.database().meta.insert(name, value))?;
        self.count_unsynced(value.len())
    }

    fn delete_from(&self, from: u64) -> Result<(), LogError> {
        let mut unlinked = None;
        loop {
            let keys = self.guard("truncate", || {
                let range = key(from, 0)..;
                let newest_first = self.database().log.range(range).keys().rev();
                newest_first.take(TRUNCATE_KEYS_PER_STEP).collect::<sled::Result<Vec<_>>>()
            })?;
            if keys.is_empty() {
                return Ok(());
            }

            for found in keys {
                let (index, chunk_index) = self.parse_key("truncate", &found)?;
                // Deleting the first chunk removes the record atomically, so it is deleted first.
                if chunk_index > 0 && unlinked != Some(index) {
                    self.remove("truncate", &key(index, 0))?;
                    unlinked = Some(index);
                }
                self.remove("truncate", &found)?;
            }
        }
    }

    /// Checks that sled has all data that the mark requires.
    fn check_mark(&self) -> Result<(), LogError> {
        let reverted = |lost: String| LogError::Reverted { lost, path: self.path.clone() };
        let required = *self.marker().file.written();

        let mut found = Mark::default();
        for key in MetaKey::ALL {
            let version = self.read_versioned(key)?.map_or(0, |(version, _)| version);
            if version < required.versions[key as usize] {
                return Err(reverted(format!("record {key}")));
            }
            found.versions[key as usize] = version;
        }

        if let Some((index, expected)) = required.last {
            let records = self.read(index..index + 1, 0)?.records;
            if records.first().map(fingerprint) != Some(expected) {
                return Err(reverted(format!("entry {index}")));
            }
            found.last = required.last;
        }

        self.marker().pending = found;
        Ok(())
    }

    fn marker(&self) -> MutexGuard<'_, MarkState> {
        self.marker.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes an entry from the mark before that entry is deleted.
    fn lower_mark(&self, is_deleted: impl Fn(u64) -> bool) -> Result<(), LogError> {
        let mut marker = self.marker();
        let MarkState { file, pending, .. } = &mut *marker;

        if pending.last.is_some_and(|(index, _)| is_deleted(index)) {
            pending.last = None;
        }

        if file.written().last.is_some_and(|(index, _)| is_deleted(index)) {
            let lowered = Mark { last: None, ..*file.written() };
            file.write(&lowered, true)?;
        }
        Ok(())
    }

    /// A power cut can restore an older mark, which may name an entry that the purge deletes.
    fn sync_mark_for_purge(&self, upto: u64) -> Result<(), LogError> {
        let mut marker = self.marker();
        if marker.purged < Some(upto) {
            let written = *marker.file.written();
            marker.file.write(&written, true)?;
            marker.purged = Some(upto);
        }
        Ok(())
    }

    /// Returns the version and the content of a metadata record.
    fn read_versioned(&self, key: MetaKey) -> Result<Option<(u64, Vec<u8>)>, LogError> {
        const ACTION: &str = "read a record of";
        let value = self.guard(ACTION, || self.database().meta.get(key.name()))?;
        let Some(value) = value else {
            return Ok(None);
        };

        match value.split_first_chunk::<VERSION_BYTES>() {
            Some((version, bytes)) => Ok(Some((u64::from_be_bytes(*version), bytes.to_vec()))),
            None => Err(self.damaged(ACTION, format!("record {key} is truncated"))),
        }
    }

    fn database(&self) -> &Database {
        self.database.as_ref().expect("the database is taken only by drop")
    }

    /// Runs a sled operation, and converts its errors and panics.
    fn guard<T>(
        &self,
        action: &'static str,
        operation: impl FnOnce() -> sled::Result<T>,
    ) -> Result<T, LogError> {
        if self.broken.load(Ordering::Acquire) {
            return Err(self.damaged(action, "sled panicked earlier".to_owned()));
        }

        match catch_unwind(AssertUnwindSafe(operation)) {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(error)) => Err(self.convert_error(action, error)),
            Err(panic) => {
                self.broken.store(true, Ordering::Release);
                let reason = panic_text(panic.as_ref());

                // Some sled writes panic on a full disk. Synced data is intact then.
                if is_disk_full_message(&reason) {
                    let source = std::io::Error::new(ErrorKind::StorageFull, reason);
                    return Err(files::failed(action, &self.path)(source).into());
                }
                Err(self.damaged(action, reason))
            }
        }
    }

    fn convert_error(&self, action: &'static str, error: sled::Error) -> LogError {
        match error {
            // sled has no error variant for a held lock.
            sled::Error::Io(source) if source.to_string().starts_with("could not acquire lock") => {
                LogError::InUse { path: self.path.clone() }
            }
            // A read past the end of the file means missing pages, which is damage.
            sled::Error::Io(source)
                if !matches!(source.kind(), ErrorKind::UnexpectedEof | ErrorKind::InvalidData) =>
            {
                files::failed(action, &self.path)(source).into()
            }
            sled::Error::Unsupported(reason) => {
                LogError::Refused { action, path: self.path.clone(), reason }
            }
            sled::Error::ReportableBug(reason) if is_disk_full_message(&reason) => {
                let source = std::io::Error::new(ErrorKind::StorageFull, reason);
                files::failed(action, &self.path)(source).into()
            }
            sled::Error::Io(_)
            | sled::Error::Corruption { .. }
            | sled::Error::ReportableBug(_)
            | sled::Error::CollectionNotFound(_) => self.damaged(action, error.to_string()),
        }
    }

    fn damaged(&self, action: &'static str, reason: String) -> LogError {
        LogError::Damaged { action, path: self.path.clone(), reason }
    }

    fn corrupt(&self, index: u64) -> LogError {
        LogError::Corrupt { index, path: self.path.clone() }
    }

    fn parse_key(&self, action: &'static str, key: &[u8]) -> Result<(u64, u32), LogError> {
        chunks::parse_key(key).ok_or_else(|| self.damaged(action, "malformed key".to_owned()))
    }

    /// Counts changed bytes, and syncs before they could fill a segment.
    fn count_unsynced(&self, value_bytes: usize) -> Result<(), LogError> {
        let bytes = value_bytes + CHANGE_OVERHEAD_BYTES;
        let before = self.unsynced_bytes.fetch_add(bytes, Ordering::Relaxed);
        if before + bytes >= UNSYNCED_BYTES_MAX {
            self.checkpoint()?;
        }
        Ok(())
    }

    fn insert(&self, key: &[u8], value: &[u8]) -> Result<(), LogError> {
        // A `Batch` would keep sled's write buffer open, and a page that is evicted and needed
        // again would wait for that buffer forever. Single inserts suffice, because the order of
        // the chunks makes a record appear atomically.
        self.guard("append to", || self.database().log.insert(key, value))?;
        self.count_unsynced(value.len())
    }

    fn remove(&self, action: &'static str, key: &[u8]) -> Result<sled::IVec, LogError> {
        let removed = self.guard(action, || self.database().log.remove(key))?.unwrap_or_default();
        self.count_unsynced(removed.len())?;
        Ok(removed)
    }
}

impl LogBackend for SledBackend {
    fn path(&self) -> &Path {
        &self.path
    }

    fn append(&self, records: &[StoredRecord]) -> Result<(), LogError> {
        let replacements = self.value_log.append(records)?;

        for (record, replacement) in records.iter().zip(replacements) {
            let stored = replacement.as_ref().unwrap_or(record);
            self.store(stored)?;
            self.with_journal(|journal| journal.record_append(stored));
            self.marker().pending.last = Some((record.index, fingerprint(record)));
        }
        Ok(())
    }

    fn truncate(&self, from: u64) -> Result<(), LogError> {
        self.lower_mark(|index| index >= from)?;
        self.delete_from(from)?;
        self.with_journal(|journal| journal.record_truncate(from));
        Ok(())
    }

    fn purge(&self, upto: u64) -> Result<PurgeStep, LogError> {
        self.lower_mark(|index| index <= upto)?;
        self.sync_mark_for_purge(upto)?;

        let keys = self.guard("purge", || {
            let range = ..=key(upto, u32::MAX);
            let oldest_first = self.database().log.range(range).keys();
            oldest_first.take(PURGE_KEYS_PER_STEP).collect::<sled::Result<Vec<_>>>()
        })?;

        let mut step =
            if keys.len() < PURGE_KEYS_PER_STEP { PurgeStep::Done } else { PurgeStep::More };
        let mut bytes = 0;
        let mut left = keys.len();
        for key in keys {
            let row = self.remove("purge", &key)?;
            bytes += row.len();
            if let Some(location) = chunks::whole_record(&key, &row).and_then(Location::decode) {
                self.value_log.purge(location)?;
                let value_bytes = usize::try_from(location.length_bytes).unwrap_or(usize::MAX);
                bytes = bytes.saturating_add(value_bytes);
            }

            left -= 1;
            if bytes >= UNSYNCED_BYTES_MAX && left > 0 {
                step = PurgeStep::More;
                break;
            }
        }

        Ok(step)
    }

    fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<StoredRecords, LogError> {
        let mut found = StoredRecords::default();
        let mut reader = RecordReader::default();
        let mut budget = ByteBudget::new(bytes_max);
        let mut chunks = self.database().log.range(key(range.start, 0)..key(range.end, 0));

        while let Some((key, value)) = self.guard("read", || chunks.next().transpose())? {
            let (index, chunk_index) = self.parse_key("read", &key)?;
            let completed = reader
                .push_chunk(index, chunk_index, &value)
                .map_err(|index| self.corrupt(index))?;
            let Some(mut record) = completed else { continue };

            // Of a large record, sled has only the location in the value log.
            let location = Location::decode(&record.bytes);
            let length_bytes = match location {
                Some(location) => usize::try_from(location.length_bytes).unwrap_or(usize::MAX),
                None => record.bytes.len(),
            };
            if !budget.try_spend(length_bytes) {
                found.more = true;
                break;
            }

            if let Some(location) = location {
                record.bytes = self.value_log.read(location)?.ok_or_else(|| self.corrupt(index))?;
            }
            found.records.push(record);
        }

        reader.finish().map_err(|index| self.corrupt(index))?;
        Ok(found)
    }

    fn put_meta(&self, key: MetaKey, bytes: &[u8]) -> Result<(), LogError> {
        let version = self.marker().pending.versions[key as usize] + 1;
        let mut value = version.to_be_bytes().to_vec();
        value.extend_from_slice(bytes);

        self.put(key.name(), &value)?;
        self.with_journal(|journal| journal.record_meta(key, &value));
        self.marker().pending.versions[key as usize] = version;
        Ok(())
    }

    fn get_meta(&self, key: MetaKey) -> Result<Option<Vec<u8>>, LogError> {
        Ok(self.read_versioned(key)?.map(|(_, bytes)| bytes))
    }

    fn sync(&self) -> Result<(), LogError> {
        let number = match self.journal().as_mut() {
            Some(journal) if journal.has_pending() => journal.next_number(),
            _ => return Ok(()),
        };
        self.put(FRAME_KEY, &number.to_be_bytes())?;

        let frame_fits = self.journal().as_ref().is_some_and(Journal::frame_fits);
        if frame_fits {
            self.journal().as_mut().map_or(Ok(()), Journal::write)?;
        } else {
            // The frame is too large or the journal is full, so sled itself is synced.
            self.checkpoint()?;
            self.with_journal(Journal::clear_pending);
        }

        self.raise_mark()
    }
}

impl Drop for SledBackend {
    fn drop(&mut self) {
        let Some(database) = self.database.take() else {
            return;
        };

        if self.broken.load(Ordering::Acquire) {
            // Its destructor flushes, taking locks that the panic may have left in any state.
            std::mem::forget(database);
            return;
        }

        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| drop(database))) {
            tracing::error!(
                path = %self.path.display(),
                reason = panic_text(panic.as_ref()),
                "log database panicked while closing"
            );
        }
    }
}

impl Database {
    fn open(path: &Path) -> sled::Result<Database> {
        let db = sled::Config::new()
            .path(path)
            .mode(sled::Mode::LowSpace)
            .flush_every_ms(None)
            .segment_size(SEGMENT_BYTES)
            .cache_capacity(PAGE_CACHE_BYTES)
            .open()?;

        Ok(Database {
            log: db.open_tree("log")?,
            meta: db.open_tree("meta")?,
            file: File::open(path.join("db"))?,
            blobs: path.join("blobs"),
            db,
        })
    }
}

/// The mark file is next to the database directory.
pub(crate) fn mark_path(database: &Path) -> PathBuf {
    database.with_extension("mark")
}

/// Syncs sled's blob files. The values are small, so there are normally none.
fn sync_blobs(dir: &Path) -> Result<(), LogError> {
    let entries = swarm_files::ignore_not_found(std::fs::read_dir(dir))
        .map_err(files::failed("list", dir))?;

    let mut found = false;
    for entry in entries.into_iter().flatten() {
        let path = entry.map_err(files::failed("list", dir))?.path();
        File::open(&path).and_then(|file| file.sync_all()).map_err(files::failed("sync", &path))?;
        found = true;
    }

    if found {
        files::sync_dir(dir)?;
    }
    Ok(())
}

/// Syncs all files directly in a directory, then the directory.
fn sync_files(dir: &Path) -> Result<(), LogError> {
    for entry in std::fs::read_dir(dir).map_err(files::failed("list", dir))? {
        let path = entry.map_err(files::failed("list", dir))?.path();
        if path.is_file() {
            File::open(&path)
                .and_then(|file| file.sync_all())
                .map_err(files::failed("sync", &path))?;
        }
    }

    files::sync_dir(dir)?;
    Ok(())
}

/// Whether a message from sled reports a full disk.
fn is_disk_full_message(text: &str) -> bool {
    ["No space left on device", "StorageFull", "os error 28", "Disk quota exceeded"]
        .iter()
        .any(|words| text.contains(words))
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    panic
        .downcast_ref::<&str>()
        .map(|text| (*text).to_owned())
        .or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "panic without a message".to_owned())
}
