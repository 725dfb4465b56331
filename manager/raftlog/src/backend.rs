//! Defines [`LogBackend`], the interface between the log and its database.

use std::fmt;
use std::ops::Range;
use std::path::Path;

use crate::LogError;

/// Names a metadata record. The database has at most one record per key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetaKey {
    /// The layout version and the id of the data key. This is the only unencrypted record.
    Layout,
    Vote,
    /// The last purged log id.
    Purged,
    /// The last committed log id.
    Committed,
}

impl MetaKey {
    pub const ALL: [MetaKey; 4] =
        [MetaKey::Layout, MetaKey::Vote, MetaKey::Purged, MetaKey::Committed];

    /// The name under which the record is stored.
    pub fn name(self) -> &'static str {
        match self {
            MetaKey::Layout => "layout",
            MetaKey::Vote => "vote",
            MetaKey::Purged => "purged",
            MetaKey::Committed => "committed",
        }
    }
}

impl fmt::Display for MetaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A log entry in its stored form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredRecord {
    pub index: u64,
    /// The encrypted entry, opaque to the backend.
    pub bytes: Vec<u8>,
}

/// The result of [`LogBackend::read`], in index order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredRecords {
    pub records: Vec<StoredRecord>,
    /// Whether the read stopped at the byte limit, before the end of the range.
    pub more: bool,
}

/// Counts bytes against a limit. The first record always fits, so that records of any size can be
/// read.
#[derive(Debug)]
pub(crate) struct ByteBudget {
    left: usize,
    first: bool,
}

impl ByteBudget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        ByteBudget { left: bytes_max, first: true }
    }

    /// Counts the record if it fits, and returns whether it does.
    pub(crate) fn try_spend(&mut self, bytes: usize) -> bool {
        let fits = self.first || bytes <= self.left;
        if fits {
            self.first = false;
            self.left = self.left.saturating_sub(bytes);
        }
        fits
    }
}

/// Whether [`LogBackend::purge`] has more records to delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PurgeStep {
    Done,
    More,
}

/// An ordered store of log records and a few metadata records. All calls block.
///
/// The log relies on these guarantees:
///
/// - A write is visible to reads at once, and durable when the next [`sync`](Self::sync) returns.
/// - A crash loses only the newest writes: if a write survives, all earlier writes survive.
/// - A record is stored completely or not at all.
///
/// After an error the state of all unsynced writes is unknown, and the caller stops. One thread
/// calls the writing methods. Other threads may call `read` and `get_meta` concurrently.
pub trait LogBackend: Send + Sync + 'static {
    /// The location of the data, for error messages.
    fn path(&self) -> &Path;

    /// Adds records. Their indexes must be consecutive and new to the log.
    fn append(&self, records: &[StoredRecord]) -> Result<(), LogError>;

    /// Deletes all records from index `from` on. Deletes the newest first, so that a crash leaves
    /// no hole.
    fn truncate(&self, from: u64) -> Result<(), LogError>;

    /// Deletes some records up to and including `upto`, oldest first. A call blocks appends, so it
    /// takes only a few milliseconds.
    fn purge(&self, upto: u64) -> Result<PurgeStep, LogError>;

    /// Reads the records in `range` up to `bytes_max`, but at least one if any exists. Skips
    /// missing records, so the caller checks for gaps. An incomplete record is
    /// [`LogError::Corrupt`].
    fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<StoredRecords, LogError>;

    /// Stores or replaces a metadata record.
    fn put_meta(&self, key: MetaKey, bytes: &[u8]) -> Result<(), LogError>;

    fn get_meta(&self, key: MetaKey) -> Result<Option<Vec<u8>>, LogError>;

    /// Makes everything written so far survive a power cut.
    fn sync(&self) -> Result<(), LogError>;
}
