//! Manages the snapshot directory: finds the newest intact snapshot and removes old ones.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io::ErrorKind;
use std::marker::PhantomData;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use openraft::type_config::alias::SnapshotMetaOf;
use tokio::sync::mpsc;

use super::reader::SnapshotFile;
use super::sink::SnapshotSink;
use super::{CHUNKS_QUEUED_MAX, SnapshotError, SnapshotReader, SnapshotWriter};
use crate::files::{self, SNAPSHOT_DIR};
use crate::seal::Sealer;
use crate::{Keys, LogTypes, wipe};

const SUFFIX: &str = "snap";
const TEMPORARY_SUFFIX: &str = "tmp";

/// The snapshots of one member; cheap to clone.
///
/// Snapshots are ordered by log index, then by commit order. A slow local snapshot therefore cannot
/// hide a newer one from the leader.
#[derive(Debug)]
pub struct SnapshotStore<C> {
    shared: Arc<SharedStore>,
    config: PhantomData<fn() -> C>,
}

impl<C> Clone for SnapshotStore<C> {
    fn clone(&self) -> Self {
        SnapshotStore { shared: Arc::clone(&self.shared), config: PhantomData }
    }
}

#[derive(Debug)]
struct SharedStore {
    dir: PathBuf,
    sealer: Sealer,
    /// Never zero.
    keep: AtomicUsize,
    state: Mutex<FileIndex>,
}

#[derive(Debug)]
struct FileIndex {
    next_number: u64,
    /// Files that were written by this process or read to the end once.
    verified: BTreeSet<PathBuf>,
}

/// A finished snapshot; cheap to clone. It stays readable after the store removes its file.
#[derive(Debug, Clone)]
pub struct StoredSnapshot<C: LogTypes> {
    meta: SnapshotMetaOf<C>,
    file: SnapshotFile,
}

impl<C: LogTypes> SnapshotStore<C> {
    /// Opens or creates the store in the state directory `dir`, and removes unfinished files. The
    /// store retains `keep` snapshots. Blocks on the disk.
    pub fn open(dir: &Path, keys: &Keys, keep: NonZeroUsize) -> Result<Self, SnapshotError> {
        let store = Self::open_without_cleanup(dir, keys, keep)?;
        store.remove_unfinished()?;
        Ok(store)
    }

    /// Like [`open`](Self::open), but removes no file. Use it while another process may still hold
    /// the log and write a snapshot.
    pub fn open_without_cleanup(
        dir: &Path,
        keys: &Keys,
        keep: NonZeroUsize,
    ) -> Result<Self, SnapshotError> {
        let dir = dir.join(SNAPSHOT_DIR);
        files::ensure_dir(&dir)?;

        let numbers = list(&dir, SUFFIX)?;
        let last_number = numbers.iter().filter_map(|path| number_of(path)).max();

        Ok(SnapshotStore {
            shared: Arc::new(SharedStore {
                dir,
                sealer: keys.sealer(),
                keep: AtomicUsize::new(keep.get()),
                state: Mutex::new(FileIndex {
                    next_number: last_number.map_or(0, |number| number + 1),
                    verified: BTreeSet::new(),
                }),
            }),
            config: PhantomData,
        })
    }

    /// Removes the files that an earlier process left unfinished. Call it before the first snapshot
    /// starts. Blocks on the disk.
    pub fn remove_unfinished(&self) -> Result<(), SnapshotError> {
        let state_dir = self.shared.dir.parent().expect("the directory is in the state directory");
        wipe::remove_discarded(state_dir, SNAPSHOT_DIR)?;

        for path in list(&self.shared.dir, TEMPORARY_SUFFIX)? {
            std::fs::remove_file(&path).map_err(files::failed("remove", &path))?;
        }
        Ok(())
    }

    /// Starts a snapshot that the caller's thread writes. Several may be written at once.
    pub fn create(&self, meta: SnapshotMetaOf<C>) -> Result<SnapshotWriter<C>, SnapshotError> {
        let number = self.take_number();
        let path = self.shared.dir.join(format!("{number:010}.{TEMPORARY_SUFFIX}"));
        SnapshotWriter::create(self.clone(), meta, path)
    }

    /// Starts a snapshot that a background thread writes. Requires a tokio runtime.
    pub fn receive(&self, meta: SnapshotMetaOf<C>) -> SnapshotSink<C> {
        SnapshotSink::start(self.clone(), meta)
    }

    /// Returns the newest snapshot, and verifies it on first use. `log` is the index range of the
    /// log. Blocks on the disk.
    ///
    /// A damaged snapshot is removed and skipped only if the log holds every entry between the
    /// previous snapshot (or index 0) and the end of the damaged one. Otherwise the member would
    /// lose acknowledged entries, so the damage is an error.
    pub fn newest(&self, log: &Range<u64>) -> Result<Option<StoredSnapshot<C>>, SnapshotError> {
        let mut damaged: Vec<PathBuf> = Vec::new();
        let mut first_error = None;
        let mut whole = None;
        for path in self.newest_first()? {
            match self.open_verified(&path) {
                Ok(stored) => {
                    whole = Some(stored);
                    break;
                }
                // A newer snapshot replaced this file after the directory was listed.
                Err(SnapshotError::File(error)) if error.source.kind() == ErrorKind::NotFound => {}
                Err(error) if error.needs_rebuild() => {
                    first_error.get_or_insert(error);
                    damaged.push(path);
                }
                Err(error) => return Err(error),
            }
        }

        let Some(error) = first_error else { return Ok(whole) };

        // The log must hold all entries that only the damaged snapshots cover.
        let last_covered = whole.as_ref().and_then(|stored| stored.meta.last_log_id);
        let begin = last_covered.map_or(0, |last| last.index + 1);
        // A file with an unparsable name could cover any index.
        let end = damaged
            .iter()
            .map(|path| next_index_of(path).unwrap_or(u64::MAX))
            .max()
            .unwrap_or(u64::MAX);

        if log.start > begin || log.end < end {
            return Err(error);
        }

        for path in &damaged {
            tracing::warn!(
                path = %path.display(),
                error = &error as &(dyn std::error::Error + 'static),
                "removed a damaged snapshot: the log holds all its entries"
            );
            std::fs::remove_file(path).map_err(files::failed("remove", path))?;
        }
        files::sync_dir(&self.shared.dir)?;
        Ok(whole)
    }

    /// Passes the newest file to `decode` and verifies it in the same read. Blocks on the disk.
    ///
    /// Returns `None` if there is no file, or after any error. [`newest`](Self::newest) then
    /// reports the error or skips the file.
    pub fn decode_newest<T>(
        &self,
        decode: impl FnOnce(&mut SnapshotReader) -> Option<T>,
    ) -> Option<(T, SnapshotMetaOf<C>)> {
        let path = self.newest_first().ok()?.into_iter().next()?;
        let stored = self.open_file(&path).ok()?;

        let mut reader = stored.reader();
        let decoded = decode(&mut reader)?;
        // The file is verified only after its last chunk, which `decode` may not have read.
        while reader.next_chunk().ok()?.is_some() {}

        self.state().verified.insert(path);
        Some((decoded, stored.meta))
    }

    /// Whether the newest snapshot is verified and has this metadata. Blocks on the disk.
    pub fn is_newest(&self, meta: &SnapshotMetaOf<C>) -> Result<bool, SnapshotError> {
        let Some(path) = self.newest_first()?.into_iter().next() else { return Ok(false) };
        if !self.state().verified.contains(&path) {
            return Ok(false);
        }

        match self.open_file(&path) {
            Ok(stored) => Ok(stored.meta == *meta),
            Err(error) if error.needs_rebuild() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The index after the last entry of the newest snapshot that this process wrote or verified.
    /// The log must keep all entries from there on.
    pub fn covered_end(&self) -> u64 {
        // The names begin with that index.
        self.state().verified.last().and_then(|path| next_index_of(path)).unwrap_or(0)
    }

    /// Changes the number of retained snapshots. The next snapshot removes the surplus.
    pub fn set_retention(&self, keep: NonZeroUsize) {
        self.shared.keep.store(keep.get(), Ordering::Relaxed);
    }

    /// The file size of the newest snapshot; zero if there is none. Blocks on the disk.
    pub fn newest_bytes(&self) -> Result<u64, SnapshotError> {
        let Some(path) = self.newest_first()?.into_iter().next() else { return Ok(0) };
        let metadata = swarm_files::ignore_not_found(std::fs::metadata(&path))
            .map_err(files::failed("read the size of", &path))?;
        Ok(metadata.map_or(0, |metadata| metadata.len()))
    }

    pub(super) fn sealer(&self) -> &Sealer {
        &self.shared.sealer
    }

    pub(super) fn dir(&self) -> &Path {
        &self.shared.dir
    }

    /// Gives a finished and synced file its final name, and drops the oldest ones.
    pub(super) fn publish(
        &self,
        temporary: &Path,
        meta: &SnapshotMetaOf<C>,
    ) -> Result<StoredSnapshot<C>, SnapshotError> {
        // The index after the last one it covers, so that an empty snapshot sorts first.
        let next_index = meta.last_log_id.map_or(0, |last| last.index + 1);
        let number = self.take_number();
        let name = format!("{next_index:020}-{number:010}.{SUFFIX}");
        let path = self.shared.dir.join(name);

        // The file is opened before the rename, because a concurrent newer snapshot may remove it
        // right afterwards.
        let mut stored = self.open_file(temporary)?;
        files::publish(temporary, &path)?;
        stored.file.path.clone_from(&path);

        self.state().verified.insert(path);
        self.drop_oldest()?;
        Ok(stored)
    }

    fn open_verified(&self, path: &Path) -> Result<StoredSnapshot<C>, SnapshotError> {
        let stored = self.open_file(path)?;
        if !self.state().verified.contains(path) {
            let mut reader = stored.reader();
            while reader.next_chunk()?.is_some() {}
            self.state().verified.insert(path.to_path_buf());
        }
        Ok(stored)
    }

    fn open_file(&self, path: &Path) -> Result<StoredSnapshot<C>, SnapshotError> {
        let (file, meta) = SnapshotFile::open(path, &self.shared.sealer)?;
        Ok(StoredSnapshot { meta, file })
    }

    fn drop_oldest(&self) -> Result<(), SnapshotError> {
        let dropped = self.surplus_files()?;
        for path in &dropped {
            swarm_files::remove_if_exists(path).map_err(files::failed("remove", path))?;
            self.state().verified.remove(path);
        }

        if !dropped.is_empty() {
            files::sync_dir(&self.shared.dir)?;
        }
        Ok(())
    }

    fn surplus_files(&self) -> Result<Vec<PathBuf>, SnapshotError> {
        let paths = self.newest_first()?;
        Ok(paths.into_iter().skip(self.shared.keep.load(Ordering::Relaxed)).collect())
    }

    fn newest_first(&self) -> Result<Vec<PathBuf>, SnapshotError> {
        let mut paths = list(&self.shared.dir, SUFFIX)?;
        paths.sort_unstable_by(|a, b| b.cmp(a));
        Ok(paths)
    }

    fn take_number(&self) -> u64 {
        let mut state = self.state();
        let number = state.next_number;
        state.next_number += 1;
        number
    }

    fn state(&self) -> MutexGuard<'_, FileIndex> {
        self.shared.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<C: LogTypes> StoredSnapshot<C> {
    pub fn meta(&self) -> &SnapshotMetaOf<C> {
        &self.meta
    }

    pub fn path(&self) -> &Path {
        &self.file.path
    }

    /// Reads the content from its start, on the caller's thread.
    pub fn reader(&self) -> SnapshotReader {
        self.file.reader()
    }

    /// Reads the content on a background thread, in chunks of up to 1 MiB. The stream ends after
    /// the last chunk or an error. Dropping the receiver stops the thread. Requires a tokio
    /// runtime.
    pub fn stream(&self) -> mpsc::Receiver<Result<Bytes, SnapshotError>> {
        let (chunks, received) = mpsc::channel(CHUNKS_QUEUED_MAX);
        let mut reader = self.reader();
        tokio::task::spawn_blocking(move || {
            while let Some(chunk) = reader.next_chunk().transpose() {
                let failed = chunk.is_err();
                if chunks.blocking_send(chunk.map(Bytes::from)).is_err() || failed {
                    break;
                }
            }
        });
        received
    }
}

fn list(dir: &Path, suffix: &str) -> Result<Vec<PathBuf>, SnapshotError> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(files::failed("list", dir))? {
        let path = entry.map_err(files::failed("list", dir))?.path();
        if path.extension() == Some(OsStr::new(suffix)) {
            paths.push(path);
        }
    }
    Ok(paths)
}

/// The number in a file's name, after the log index.
fn number_of(path: &Path) -> Option<u64> {
    let (_, number) = path.file_stem()?.to_str()?.split_once('-')?;
    number.parse().ok()
}

/// The index after the last one a snapshot covers, by its file's name.
fn next_index_of(path: &Path) -> Option<u64> {
    let (index, _) = path.file_stem()?.to_str()?.split_once('-')?;
    index.parse().ok()
}
