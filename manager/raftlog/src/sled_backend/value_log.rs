//! Keeps large records in append-only files, so that sled stores only their [`Location`].
//!
//! sled rewrites each value about three times, keeps its pages in memory, and needs more disk space
//! to delete them. A record here is written once, and a purge returns its space to the file system.
//!
//! Invariants:
//! - A record is durable before its location exists.
//! - Locations ascend with the log index, also after a truncation. So all files before that of a
//!   purged record are unused.
//! - Each process starts a new file, so it never appends to a write that failed.
//! - A file number is never used twice, because a crash can restore the location of a purged
//!   record.

use std::cell::LazyCell;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use nix::sys::statvfs::statvfs;
use swarm_files::ignore_not_found;

use crate::LogError;
use crate::backend::StoredRecord;
use crate::files;

/// A smaller record costs less in sled than the additional sync does.
const LARGE_BYTES_MIN: usize = 16 * 1024;
/// The next write starts a new file. A purge leaves at most one file with purged records.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// A record of this length in sled is a location. An encrypted entry is always longer.
const LOCATION_BYTES: usize = 3 * size_of::<u64>();

/// The place of a record in the files.
#[derive(Debug, Clone, Copy)]
pub(super) struct Location {
    file_number: u64,
    offset: u64,
    pub(super) length_bytes: u64,
}

impl Location {
    /// Returns `None` if the bytes are a record itself.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (&[file_number, offset, length_bytes], []) = bytes.as_chunks() else { return None };
        Some(Self {
            file_number: u64::from_be_bytes(file_number),
            offset: u64::from_be_bytes(offset),
            length_bytes: u64::from_be_bytes(length_bytes),
        })
    }

    fn encode(self) -> Vec<u8> {
        [self.file_number, self.offset, self.length_bytes].map(u64::to_be_bytes).concat()
    }
}

#[derive(Debug)]
pub(super) struct ValueLog {
    dir: PathBuf,
    files: Mutex<FileRange>,
}

#[derive(Debug)]
struct FileRange {
    first: u64,
    last: u64,
    /// The last file and its length, if this process created it.
    open: Option<(File, u64)>,
}

impl ValueLog {
    pub(super) fn open(dir: &Path) -> Result<Self, LogError> {
        files::ensure_dir(dir)?;

        let mut numbers = Vec::new();
        for entry in std::fs::read_dir(dir).map_err(files::failed("list", dir))? {
            let name = entry.map_err(files::failed("list", dir))?.file_name();
            numbers.extend(name.to_str().and_then(|name| name.parse::<u64>().ok()));
        }

        let first = numbers.iter().copied().min().unwrap_or(0);
        let last = numbers.iter().copied().max().unwrap_or(0);
        let log = Self {
            dir: dir.to_path_buf(),
            files: Mutex::new(FileRange { first, last, open: None }),
        };

        // The previous process may have exited after a failed sync.
        files::drop_page_cache(&log.path(last))?;
        Ok(log)
    }

    /// Makes the large records durable with one sync. Returns for each record the one that replaces
    /// it in sled, or `None` for a small one.
    pub(super) fn append(
        &self,
        records: &[StoredRecord],
    ) -> Result<Vec<Option<StoredRecord>>, LogError> {
        // Only sled's file has a reserve for a full disk.
        let has_space = LazyCell::new(|| {
            !statvfs(&self.dir).is_ok_and(|disk| {
                disk.blocks() > 0 && disk.blocks_available() * disk.fragment_size() < FILE_BYTES_MAX
            })
        });
        let is_stored_here = |record: &StoredRecord| {
            let is_large = record.bytes.len() >= LARGE_BYTES_MIN;
            let looks_like_location = record.bytes.len() == LOCATION_BYTES;
            (is_large && *has_space) || looks_like_location
        };

        let mut replacements = vec![None; records.len()];
        if !records.iter().any(is_stored_here) {
            return Ok(replacements);
        }

        let range = &mut *self.files.lock().unwrap_or_else(PoisonError::into_inner);
        let (mut file, start) =
            match range.open.take().filter(|(_, length)| *length < FILE_BYTES_MAX) {
                Some(open) => open,
                None => {
                    range.last += 1;
                    let file = files::create_private(&self.path(range.last))?;
                    files::sync_dir(&self.dir)?;
                    (file, 0)
                }
            };

        let path = self.path(range.last);
        let mut offset = start;
        let written = records
            .iter()
            .zip(&mut replacements)
            .filter(|(record, _)| is_stored_here(record))
            .try_for_each(|(record, replacement)| {
                let location = Location {
                    file_number: range.last,
                    offset,
                    length_bytes: record.bytes.len() as u64,
                };
                *replacement = Some(StoredRecord { index: record.index, bytes: location.encode() });
                offset += location.length_bytes;
                file.write_all(&record.bytes)
            });

        if let Err(error) = written.and_then(|()| file.sync_data()) {
            // On a full disk the next start needs this space.
            if let Err(error) = file.set_len(start) {
                tracing::warn!(path = %path.display(), %error, "could not remove a failed write");
            }
            return Err(files::failed("write", &path)(error).into());
        }

        range.open = Some((file, offset));
        Ok(replacements)
    }

    /// Returns `None` if the file is missing or too short.
    pub(super) fn read(&self, location: Location) -> Result<Option<Vec<u8>>, LogError> {
        let path = self.path(location.file_number);
        let Some(file) =
            ignore_not_found(File::open(&path)).map_err(files::failed("open", &path))?
        else {
            return Ok(None);
        };

        // A damaged length must not cause a huge allocation.
        let file_bytes = file.metadata().map_err(files::failed("read", &path))?.len();
        if location.length_bytes > file_bytes.saturating_sub(location.offset) {
            return Ok(None);
        }
        let Ok(length) = usize::try_from(location.length_bytes) else { return Ok(None) };

        let mut bytes = vec![0; length];
        file.read_exact_at(&mut bytes, location.offset).map_err(files::failed("read", &path))?;
        Ok(Some(bytes))
    }

    /// Deletes the files before that of a purged record, and empties its own file if it is the last
    /// record there. The empty file stays, so that its number is not used again.
    pub(super) fn purge(&self, purged: Location) -> Result<(), LogError> {
        let mut range = self.files.lock().unwrap_or_else(PoisonError::into_inner);
        while range.first < purged.file_number.min(range.last) {
            let path = self.path(range.first);
            swarm_files::remove_if_exists(&path).map_err(files::failed("remove", &path))?;
            range.first += 1;
        }

        let path = self.path(purged.file_number);
        let Some(file) = ignore_not_found(File::options().write(true).open(&path))
            .map_err(files::failed("open", &path))?
        else {
            return Ok(());
        };

        let file_bytes = file.metadata().map_err(files::failed("read", &path))?.len();
        let is_last_in_file = purged.offset.checked_add(purged.length_bytes) == Some(file_bytes);
        if is_last_in_file {
            if purged.file_number == range.last {
                range.open = None;
            }
            file.set_len(0).map_err(files::failed("truncate", &path))?;
        }
        Ok(())
    }

    fn path(&self, file_number: u64) -> PathBuf {
        self.dir.join(file_number.to_string())
    }
}
