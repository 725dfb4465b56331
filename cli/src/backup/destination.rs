//! Names backup files, publishes them atomically, and removes old ones.

use rustix::fs::{FlockOperation, flock};
use std::fs::{self, File};
use std::io;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use swarm_types::{ClusterId, backup::BackupKey};
use tempfile::NamedTempFile;

const PARTIAL_PREFIX: &str = ".swarm-backup-";
const PARTIAL_SUFFIX: &str = ".partial";
const KEY_FILE_BYTES_MAX: u64 = 4096;
/// The width is fixed, so names sort by time.
const TIME_FORMAT: &str = "%Y%m%dT%H%M%S.%6fZ";

/// The file or the directory that receives backups.
pub(super) struct Destination {
    directory: PathBuf,
    /// `None` if each backup gets a new name.
    file: Option<PathBuf>,
}

impl Destination {
    pub(super) fn resolve(target: &str) -> io::Result<Self> {
        let path = Path::new(target);
        if path.is_dir() {
            return Ok(Self { directory: path.to_owned(), file: None });
        }
        if target.ends_with('/') {
            return Err(io::Error::other("no such directory"));
        }
        // The rename would replace a device or a link such as `/dev/stdout`.
        if path.symlink_metadata().is_ok_and(|metadata| !metadata.is_file()) {
            return Err(io::Error::other("not a regular file or a directory"));
        }
        if is_key_file(path) {
            return Err(io::Error::other("the file holds a key, and is never overwritten"));
        }
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        Ok(Self { directory: parent.unwrap_or(Path::new(".")).to_owned(), file: Some(path.to_owned()) })
    }

    pub(super) fn is_directory(&self) -> bool {
        self.file.is_none()
    }

    /// Creates a temporary file with mode 0600, and removes those of killed runs. A lock marks the file as in use.
    pub(super) fn create_partial_file(&self) -> io::Result<NamedTempFile> {
        for path in self.list_files(|name| name.starts_with(PARTIAL_PREFIX) && name.ends_with(PARTIAL_SUFFIX))? {
            // The file may belong to another user, which must not prevent this backup.
            let _ = remove_if_unlocked(&path);
        }
        loop {
            let partial = tempfile::Builder::new().prefix(PARTIAL_PREFIX).suffix(PARTIAL_SUFFIX).tempfile_in(&self.directory)?;
            // On a file system without locks, other runs cannot lock the file either and leave it alone.
            let _ = flock(&partial, FlockOperation::LockExclusive);
            // Another run may have removed the file before it was locked.
            if partial.path().try_exists()? {
                return Ok(partial);
            }
        }
    }

    /// Makes a complete file durable under its final path, and returns that path.
    pub(super) fn publish_file(&self, partial: NamedTempFile, cluster: &ClusterId) -> io::Result<PathBuf> {
        partial.as_file().sync_all()?;
        let name = format!("swarm-{cluster}-{}.backup", jiff::Timestamp::now().strftime(TIME_FORMAT));
        let path = self.file.clone().unwrap_or_else(|| self.directory.join(name));
        partial.persist(&path)?;
        File::open(&self.directory)?.sync_all()?;
        Ok(path)
    }

    /// Keeps `saved` and the `keep - 1` backups before it. Later backups also stay, so two concurrent runs cannot remove both results.
    pub(super) fn remove_old_backups(&self, cluster: &ClusterId, saved: &Path, keep: NonZeroUsize) -> io::Result<()> {
        let prefix = format!("swarm-{cluster}-");
        let mut backups = self.list_files(|name| {
            let time = name.strip_prefix(&prefix).and_then(|rest| rest.strip_suffix(".backup"));
            time.is_some_and(|time| jiff::civil::DateTime::strptime(TIME_FORMAT, time).is_ok())
        })?;
        backups.retain(|path| path.as_path() < saved);
        backups.sort();
        backups.iter().rev().skip(keep.get() - 1).try_for_each(|path| match fs::remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        })
    }

    fn list_files(&self, matches_name: impl Fn(&str) -> bool) -> io::Result<Vec<PathBuf>> {
        let mut paths = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            if entry.file_name().to_str().is_some_and(&matches_name) && entry.file_type().is_ok_and(|kind| kind.is_file()) {
                paths.push(entry.path());
            }
        }
        Ok(paths)
    }
}

fn is_key_file(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| metadata.len() <= KEY_FILE_BYTES_MAX)
        && fs::read_to_string(path).is_ok_and(|text| BackupKey::parse(&text).is_ok() || text.contains("AGE-SECRET-KEY-"))
}

fn remove_if_unlocked(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    flock(&file, FlockOperation::NonBlockingLockShared)?;
    fs::remove_file(path)
}
