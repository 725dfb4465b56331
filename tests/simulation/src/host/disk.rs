//! An in-memory disk for the Raft log. A power failure loses unsynced writes, and a sync can take
//! seconds.

use crate::system::Rng;
use std::{
    collections::BTreeMap,
    ops::Range,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use swarm_raftlog::{LogBackend, LogError, MetaKey, PurgeStep, StoredRecord, StoredRecords};

/// A lying disk performs one in this many syncs.
const TRUE_SYNC_OF: usize = 25;

#[derive(Debug, Clone, Default)]
struct Image {
    records: BTreeMap<u64, Arc<[u8]>>,
    meta: BTreeMap<&'static str, Arc<[u8]>>,
    purged: Option<u64>,
}

/// What a power failure would leave of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SyncedEntry {
    /// Each disk has its own key, so only the size tells the entries of two leaders apart.
    Stored { bytes: usize },
    /// A snapshot holds the entry.
    Purged,
}

#[derive(Debug, Clone)]
enum Change {
    Put(u64, Arc<[u8]>),
    Truncate(u64),
    Purge(u64),
    Meta(&'static str, Arc<[u8]>),
}

impl Image {
    fn apply(&mut self, change: Change) {
        match change {
            Change::Put(index, bytes) => drop(self.records.insert(index, bytes)),
            Change::Truncate(from) => drop(self.records.split_off(&from)),
            Change::Purge(upto) => {
                self.records = self.records.split_off(&(upto + 1));
                self.purged = self.purged.max(Some(upto));
            }
            Change::Meta(key, bytes) => drop(self.meta.insert(key, bytes)),
        }
    }
}

#[derive(Debug, Default)]
struct DiskState {
    written: Image,
    synced: Image,
    /// The changes from `synced` to `written`.
    unsynced: Vec<Change>,
    /// Set for [`crate::bug::Bug::LyingDisk`]. Chooses the syncs to skip.
    lies: Option<Rng>,
}

/// A disk that outlives its manager.
#[derive(Debug, Clone)]
pub(crate) struct Disk {
    state: Arc<Mutex<DiskState>>,
    path: PathBuf,
    sync_ms_max: Arc<AtomicU64>,
}

/// The maximum sync time of a healthy disk.
pub(crate) const GOOD_SYNC_MS: u64 = 8;

impl Disk {
    pub(crate) fn new(name: &str, lies: Option<Rng>) -> Self {
        let state = Arc::new(Mutex::new(DiskState { lies, ..DiskState::default() }));
        Self { state, path: PathBuf::from(name), sync_ms_max: Arc::new(GOOD_SYNC_MS.into()) }
    }

    pub(crate) fn copy(&self) -> Self {
        let copy = self.with(|p| DiskState {
            written: p.written.clone(),
            synced: p.synced.clone(),
            unsynced: p.unsynced.clone(),
            lies: None,
        });
        Self { state: Arc::new(Mutex::new(copy)), ..self.clone() }
    }

    /// Keeps a random prefix of the unsynced writes and discards the rest.
    pub(crate) fn lose_power(&self, rng: &mut Rng) {
        self.with(|p| {
            let survives = rng.below(p.unsynced.len() + 1);
            for change in p.unsynced.drain(..).take(survives) {
                p.synced.apply(change);
            }
            p.written = p.synced.clone();
        });
    }

    pub(crate) fn synced_entry(&self, index: u64) -> Option<SyncedEntry> {
        self.with(|p| match p.synced.records.get(&index) {
            Some(record) => Some(SyncedEntry::Stored { bytes: record.len() }),
            None if Some(index) <= p.synced.purged => Some(SyncedEntry::Purged),
            None => None,
        })
    }

    /// Each further sync takes between half of `ms_max` and `ms_max`.
    pub(crate) fn set_sync_time(&self, ms_max: u64) {
        self.sync_ms_max.store(ms_max, Ordering::Relaxed);
    }

    pub(crate) fn sync_time(&self) -> Duration {
        let ms_max = self.sync_ms_max.load(Ordering::Relaxed);
        Duration::from_millis(rand::random_range(ms_max.div_ceil(2)..=ms_max))
    }

    pub(crate) fn wipe(&self) {
        self.with(|p| {
            (p.written, p.synced) = (Image::default(), Image::default());
            p.unsynced.clear();
        });
    }

    fn with<T>(&self, work: impl FnOnce(&mut DiskState) -> T) -> T {
        work(&mut self.state.lock().expect("the lock is not poisoned"))
    }

    fn write(&self, changes: impl IntoIterator<Item = Change>) {
        self.with(|p| {
            for change in changes {
                p.written.apply(change.clone());
                p.unsynced.push(change);
            }
        });
    }
}

impl LogBackend for Disk {
    fn path(&self) -> &Path {
        &self.path
    }

    fn append(&self, records: &[StoredRecord]) -> Result<(), LogError> {
        self.write(records.iter().map(|r| Change::Put(r.index, r.bytes.as_slice().into())));
        Ok(())
    }

    fn truncate(&self, from: u64) -> Result<(), LogError> {
        self.write([Change::Truncate(from)]);
        Ok(())
    }

    fn purge(&self, upto: u64) -> Result<PurgeStep, LogError> {
        self.write([Change::Purge(upto)]);
        Ok(PurgeStep::Done)
    }

    fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<StoredRecords, LogError> {
        let mut found = StoredRecords::default();
        let mut bytes_read = 0;
        self.with(|p| {
            for (index, bytes) in p.written.records.range(range) {
                if !found.records.is_empty() && bytes_read + bytes.len() > bytes_max {
                    found.more = true;
                    break;
                }
                bytes_read += bytes.len();
                found.records.push(StoredRecord { index: *index, bytes: bytes.to_vec() });
            }
        });
        Ok(found)
    }

    fn put_meta(&self, key: MetaKey, bytes: &[u8]) -> Result<(), LogError> {
        self.write([Change::Meta(key.name(), bytes.into())]);
        Ok(())
    }

    fn get_meta(&self, key: MetaKey) -> Result<Option<Vec<u8>>, LogError> {
        Ok(self.with(|p| p.written.meta.get(key.name()).map(|bytes| bytes.to_vec())))
    }

    fn sync(&self) -> Result<(), LogError> {
        self.with(|p| {
            if p.lies.as_mut().is_some_and(|rng| rng.below(TRUE_SYNC_OF) != 0) {
                return;
            }
            for change in std::mem::take(&mut p.unsynced) {
                p.synced.apply(change);
            }
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn record(index: u64) -> StoredRecord {
        StoredRecord { index, bytes: vec![index as u8] }
    }

    fn indexes(disk: &Disk) -> Vec<u64> {
        disk.read(0..u64::MAX, usize::MAX).expect("reads").records.iter().map(|r| r.index).collect()
    }

    #[test]
    fn a_power_failure_loses_only_unsynced_writes() {
        let disk = Disk::new("d", None);
        disk.append(&[record(1), record(2), record(3)]).expect("writes");
        disk.purge(1).expect("purges");
        disk.sync().expect("syncs");
        disk.truncate(3).expect("truncates");
        disk.append(&[record(3), record(4)]).expect("writes");
        assert_eq!(indexes(&disk), [2, 3, 4]);
        // Any prefix of the unsynced writes may survive.
        let outcomes: BTreeSet<Vec<u64>> = (0..32)
            .map(|seed| {
                let copy = disk.copy();
                copy.lose_power(&mut Rng::new(seed));
                indexes(&copy)
            })
            .collect();
        assert_eq!(outcomes, BTreeSet::from([vec![2], vec![2, 3], vec![2, 3, 4]]));
        disk.sync().expect("syncs");
        disk.lose_power(&mut Rng::new(0));
        assert_eq!(indexes(&disk), [2, 3, 4]);
    }
}
