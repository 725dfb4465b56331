//! Restores a path of the host. A hidden directory beside it stages the files, and keeps a record of the last attempt.
//!
//! Invariant: while the record exists, the complete files are either in that directory or at the path.

use super::{
    download::RestoredTree,
    source::{DataPath, is_mount_point},
};
use crate::{
    error::{Result, VolumeError, refused},
    messages::RestoreRequest,
    node::{
        engine::{ContainerState, Engine},
        exchange::replaced_volume_name,
    },
    tree::Fingerprint,
};
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, DirBuilder, File},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};
use swarm_files::{Durability, FileMode, ignore_not_found, rename_durably, replace_file};

#[derive(Serialize, Deserialize)]
struct PathRecord {
    attempt: u64,
    version: PathVersion,
}

/// Survives a rename, but no write.
#[derive(PartialEq, Serialize, Deserialize)]
enum PathVersion {
    Directory(Fingerprint),
    File { inode: u64, modified: (i64, i64) },
}

impl PathVersion {
    fn of(path: &Path) -> Result<Self> {
        let metadata = path.symlink_metadata()?;
        let file = Self::File { inode: metadata.ino(), modified: (metadata.mtime(), metadata.mtime_nsec()) };
        Ok(if metadata.is_dir() { Self::Directory(Fingerprint::of(path)?) } else { file })
    }
}

pub(super) struct PathRestore<'a> {
    engine: &'a dyn Engine,
    location: DataPath,
    attempt: u64,
    staging: PathBuf,
    /// The complete files in `staging`.
    staged: PathBuf,
    record: PathBuf,
    replaced: PathBuf,
}

impl<'a> PathRestore<'a> {
    pub(super) fn new(engine: &'a dyn Engine, location: DataPath, attempt: u64) -> Result<Self> {
        let name = location.path.file_name().unwrap_or_default().to_string_lossy();
        let staging = location.path.with_file_name(format!(".{name}.swarm-restore"));
        if staging.is_symlink() {
            return Err(refused(format!("{} is a symbolic link", staging.display())));
        }
        let replaced = location.path.with_file_name(replaced_volume_name(&name, attempt));
        Ok(Self { engine, location, attempt, staged: staging.join("staged"), record: staging.join("record"), staging, replaced })
    }

    pub(super) fn run(&self, request: &RestoreRequest, download: &mut dyn FnMut(&Path) -> Result<RestoredTree>) -> Result {
        let path = &self.location.path;
        match self.read_record()? {
            Some(record) if record.attempt > self.attempt => {
                return Err(refused(format!("a later restore has written {}", path.display())));
            }
            Some(record) if record.attempt == self.attempt && !self.staged.try_exists()? => return Ok(()),
            Some(record) if record.attempt == self.attempt => {}
            _ => self.must_set_aside(request).and_then(|_| self.stage(download))?,
        }
        if !request.is_final {
            return Ok(());
        }
        self.require_stopped_users()?;
        if self.must_set_aside(request)? {
            if self.replaced.try_exists()? {
                return Err(refused(format!("{} exists", self.replaced.display())));
            }
            rename_durably(path, &self.replaced)?;
        } else if self.staged.is_file() {
            ignore_not_found(fs::remove_dir(path))?;
        }
        Ok(rename_durably(&self.staged, path)?)
    }

    /// Keeps both trees if a process has changed the new files.
    pub(super) fn abort(&self) -> Result {
        let path = &self.location.path;
        match self.read_record()? {
            Some(record) if record.attempt != self.attempt => return Ok(()),
            Some(record) if path.try_exists()? && PathVersion::of(path)? == record.version => {
                self.require_stopped_users()?;
                rename_durably(path, &self.staged)?;
            }
            _ => {}
        }
        if !path.try_exists()? {
            ignore_not_found(rename_durably(&self.replaced, path))?;
        }
        self.remove_staging()
    }

    fn must_set_aside(&self, request: &RestoreRequest) -> Result<bool> {
        let path = &self.location.path;
        if is_mount_point(path)? {
            return Err(refused(format!("{} is a mount point, which no rename can replace; restore it with --as", path.display())));
        }
        let has_files = if path.is_dir() { fs::read_dir(path)?.next().is_some() } else { path.try_exists()? };
        if has_files && !request.sets_aside { Err(refused(format!("{} is not empty", path.display()))) } else { Ok(has_files) }
    }

    fn stage(&self, download: &mut dyn FnMut(&Path) -> Result<RestoredTree>) -> Result {
        self.remove_staging()?;
        self.staging.parent().map_or(Ok(()), fs::create_dir_all)?;
        DirBuilder::new().mode(0o700).create(&self.staging)?;
        let handle = File::open(&self.staging)?;
        let mut files = self.staging.join("tree");
        if download(&files)?.is_file {
            let only = fs::read_dir(&files)?.next().transpose()?.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()));
            files = only.ok_or_else(VolumeError::unexpected_message)?.path();
        }
        fs::rename(files, &self.staged)?;
        rustix::fs::syncfs(&handle)?;
        let record = PathRecord { attempt: self.attempt, version: PathVersion::of(&self.staged)? };
        let bytes = rmp_serde::to_vec_named(&record).expect("a record is plain data");
        Ok(replace_file(&self.record, &bytes, FileMode::Private, Durability::Synced)?)
    }

    fn remove_staging(&self) -> Result {
        swarm_files::remove_file(&self.record)?;
        Ok(ignore_not_found(fs::remove_dir_all(&self.staging)).map(drop)?)
    }

    fn read_record(&self) -> Result<Option<PathRecord>> {
        Ok(ignore_not_found(fs::read(&self.record))?.and_then(|bytes| rmp_serde::from_slice(&bytes).ok()))
    }

    fn require_stopped_users(&self) -> Result {
        let containers = self.engine.list_mounts()?;
        let user = containers.iter().find(|container| container.state != ContainerState::Stopped && self.location.is_mounted_by(container));
        user.map_or(Ok(()), |user| Err(refused(format!("container {} uses {}", user.name, self.location.path.display()))))
    }
}
