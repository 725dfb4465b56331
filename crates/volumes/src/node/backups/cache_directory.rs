//! Keeps one chunk cache (`frozen/chunk_cache.rs`) for each volume and bind between two backups.

use crate::{
    error::{Result, refused},
    tree::short_hex,
};
use std::{
    fs::File,
    io,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};
use swarm_files::{
    beneath::{Directory, LinkPolicy, PartialFile},
    ignore_not_found,
};

/// A cache is removed after this time without a backup. A monthly schedule keeps its cache.
const CACHE_LIFETIME: Duration = Duration::from_secs(35 * 24 * 3600);

pub(crate) struct CacheDirectory(PathBuf);

impl CacheDirectory {
    pub(crate) fn new(state_dir: &Path) -> Self {
        Self(state_dir.join("backup-cache"))
    }

    /// `write` gets the present cache of the data at `source`, and the file for the next one.
    /// Returns that file, which no other backup changes. An error keeps the present cache.
    pub(super) fn replace_cache(
        &self,
        source: &Path,
        write: impl FnOnce(Option<&File>, &File) -> Result,
    ) -> Result<File> {
        let failed =
            |error: io::Error| refused(format!("could not use {}: {error}", self.0.display()));
        let directory = Directory::ensure(&self.0, LinkPolicy::All, 0o700).map_err(failed)?;
        let name = short_hex(source.as_os_str().as_bytes());

        let present = ignore_not_found(directory.open_file(&name)).map_err(failed)?;
        let next = PartialFile::create(&directory, &name, ".partial").map_err(failed)?;
        write(present.as_ref(), next.file())?;

        let file = next.file().try_clone()?;
        next.publish(name.as_ref()).map_err(failed)?;
        Ok(file)
    }

    /// Removes the caches of data that no longer has backups, and those that a crash has cut off.
    pub(crate) fn remove_unused(&self, now: SystemTime) -> Result {
        let Some(directory) = ignore_not_found(Directory::open(&self.0, LinkPolicy::All))? else {
            return Ok(());
        };

        for name in directory.sorted_names()? {
            // A running backup renames its file.
            let Some(cache) = ignore_not_found(directory.pin(&name))? else { continue };

            let age = now.duration_since(cache.metadata.modified()?).unwrap_or_default();
            if age > CACHE_LIFETIME {
                directory.remove_file(&name)?;
            }
        }
        Ok(())
    }
}
