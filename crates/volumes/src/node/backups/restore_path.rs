//! Restores a path of the host. A hidden directory beside it stages the files, and keeps a record
//! of the last attempt.
//!
//! The user `ops` owns `/srv/shop`, and the bind is `/srv/shop/data`. At any time `ops` can
//! exchange `/srv/shop/.data.swarm-restore` for a link, for a directory with a forged record, or
//! for a neighbour that only root may delete.
//!
//! Invariants:
//! - While the record exists, the complete files are either in the staging directory or at the
//!   path.
//! - Files are written and deleted only below the descriptor of a staging directory that is private
//!   and has no foreign entry.
//! - A restore succeeds only if the path leads to the staged files afterwards.

use super::{
    download::RestoredTree,
    present_files::refuse_present_files,
    source::{DataPath, is_mount_point},
};
use crate::{
    error::{Result, refused},
    node::{
        engine::{ContainerState, Engine},
        staging::TREE_NAME,
    },
    tree::{Fingerprint, inherit_label},
};
use serde::{Deserialize, Serialize};
use std::{
    ffi::{OsStr, OsString},
    io,
    os::unix::fs::MetadataExt as _,
    path::Path,
};
use swarm_files::{
    Durability, FileMode, Format, OnDamage,
    beneath::{Directory, FileId, Inode, LinkPolicy},
    declare_record, ignore_not_found,
};
use swarm_protocol::volumes::{RestoreRequest, VolumeError, replaced_volume_name};

/// The complete files.
const STAGED_NAME: &str = "staged";
const RECORD_NAME: &str = "record";
/// All that a staging directory may have, in the order of their removal. The second is left by a
/// crash while the record is written.
const STAGING_ENTRIES: [&str; 4] = [RECORD_NAME, ".record.new", STAGED_NAME, TREE_NAME];

declare_record! {
    /// Without the file, the node downloads the snapshot again.
    const STAGED_PATH: Record<PathRecord> = Record {
        format: Format::message_pack(),
        mode: FileMode::Private,
        durability: Durability::Synced,
        on_damage: OnDamage::Discard,
    };
}

#[derive(Serialize, Deserialize)]
struct PathRecord {
    attempt: u64,
    version: PathVersion,
    /// That of the staged directory or file.
    #[serde(default)]
    inode: u64,
}

/// Survives a rename, but no write.
#[derive(PartialEq, Serialize, Deserialize)]
enum PathVersion {
    Directory(Fingerprint),
    File { inode: u64, modified: (i64, i64) },
}

impl PathVersion {
    fn of(inode: Inode) -> Result<Self> {
        if inode.metadata.is_dir() {
            return Ok(Self::Directory(Fingerprint::of(&inode.into_directory()?)?));
        }

        let metadata = &inode.metadata;
        Ok(Self::File {
            inode: metadata.ino(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
        })
    }

    fn matches(&self, directory: &Directory, name: impl AsRef<OsStr>) -> Result<bool> {
        match ignore_not_found(directory.pin(name))? {
            Some(inode) => Ok(Self::of(inode)? == *self),
            None => Ok(false),
        }
    }
}

pub(super) struct PathRestore<'a> {
    engine: &'a dyn Engine,
    location: DataPath,
    attempt: u64,
    /// The three entries of the parent directory that a restore uses.
    name: OsString,
    staging_name: String,
    replaced_name: String,
}

impl<'a> PathRestore<'a> {
    pub(super) fn new(engine: &'a dyn Engine, location: DataPath, attempt: u64) -> Self {
        let name = location.path.file_name().unwrap_or_default().to_owned();
        let staging_name = format!(".{}.swarm-restore", name.display());
        let replaced_name = replaced_volume_name(&name.to_string_lossy(), attempt);
        Self { engine, location, attempt, name, staging_name, replaced_name }
    }

    pub(super) fn run(
        &self,
        request: &RestoreRequest,
        download: &mut dyn FnMut(&Directory) -> Result<RestoredTree>,
    ) -> Result {
        let parent = Directory::ensure(self.parent_path(), LinkPolicy::None, 0o755)?;
        if parent.find(&self.staging_name)?.is_none() {
            // A refusal leaves no staging directory behind.
            self.must_set_aside(&parent, request)?;
            parent.create_child(&self.staging_name, 0o700)?;
        }

        let Some(staging) = PathStaging::find(&parent, &self.staging_name)? else {
            let path = self.parent_path().join(&self.staging_name);
            return Err(refused(format!(
                "{} is not the private directory of a restore; remove it",
                path.display()
            )));
        };

        let record = match staging.read_record()? {
            Some(record) if record.attempt > self.attempt => {
                return Err(refused(format!(
                    "a later restore has written {}",
                    self.location.path.display()
                )));
            }
            // This attempt has already moved its files to the path.
            Some(record) if record.attempt == self.attempt && !staging.has_files()? => {
                return self.require_installed(&record);
            }
            // This attempt has already staged its files, and they are unchanged.
            Some(record)
                if record.attempt == self.attempt
                    && record.version.matches(&staging.0, STAGED_NAME)? =>
            {
                record
            }
            _ => {
                self.must_set_aside(&parent, request)?;
                let replaced = ignore_not_found(parent.pin(&self.name))?;
                staging.stage(self.attempt, replaced.as_ref(), download)?
            }
        };
        self.require_staging_in_place(&staging)?;

        if !request.is_final {
            return Ok(());
        }

        self.install(&parent, &staging, request)?;
        self.require_installed(&record)
    }

    /// Keeps both trees if a process has changed the new files. Leaves a foreign staging directory
    /// alone.
    pub(super) fn abort(&self) -> Result {
        let Some(parent) = ignore_not_found(Directory::open(self.parent_path(), LinkPolicy::None))?
        else {
            return Ok(());
        };
        let staging = PathStaging::find(&parent, &self.staging_name)?;

        if let Some(staging) = &staging
            && let Some(record) = staging.read_record()?
        {
            if record.attempt != self.attempt {
                return Ok(());
            }
            self.uninstall(&parent, staging, &record)?;
        }

        if parent.find(&self.name)?.is_none() && parent.find(&self.replaced_name)?.is_some() {
            parent.rename(&self.replaced_name, &parent, &self.name)?;
            parent.sync()?;
        }

        if let Some(staging) = staging {
            staging.clear()?;
            ignore_not_found(parent.remove_empty_child(&self.staging_name))?;
        }
        Ok(())
    }

    fn install(
        &self,
        parent: &Directory,
        staging: &PathStaging,
        request: &RestoreRequest,
    ) -> Result {
        self.require_stopped_users()?;

        if self.must_set_aside(parent, request)? {
            if parent.find(&self.replaced_name)?.is_some() {
                return Err(refused(format!(
                    "{} exists",
                    self.parent_path().join(&self.replaced_name).display()
                )));
            }
            parent.rename(&self.name, parent, &self.replaced_name)?;
            parent.sync()?;
        } else if staging.0.status(STAGED_NAME)?.is_file() {
            // The engine creates a directory for a missing source, and no file can replace a
            // directory.
            ignore_not_found(parent.remove_empty_child(&self.name))?;
        }

        staging.0.rename(STAGED_NAME, parent, &self.name)?;
        Ok(parent.sync()?)
    }

    /// Moves the restored files back to the staging directory, if they are unchanged.
    fn uninstall(&self, parent: &Directory, staging: &PathStaging, record: &PathRecord) -> Result {
        if !record.version.matches(parent, &self.name)? {
            return Ok(());
        }
        self.require_stopped_users()?;

        // The owner of the parent may have put other files at the path since the check. Those must
        // not be deleted.
        parent.rename(&self.name, &staging.0, STAGED_NAME)?;
        if !record.version.matches(&staging.0, STAGED_NAME)? {
            staging.0.rename(STAGED_NAME, parent, &self.name)?;
        }

        staging.0.sync()?;
        Ok(parent.sync()?)
    }

    fn must_set_aside(&self, parent: &Directory, request: &RestoreRequest) -> Result<bool> {
        let path = &self.location.path;
        if is_mount_point(path)? {
            return Err(refused(format!(
                "{} is a mount point, which no rename can replace; restore it with --as",
                path.display()
            )));
        }

        let has_files = match parent.find(&self.name)? {
            Some(present) if present.is_dir() => !parent.child(&self.name)?.is_empty()?,
            Some(_) => true,
            None => false,
        };
        if has_files && !request.sets_aside {
            let files = parent.pin(&self.name)?;
            Err(refuse_present_files(&path.display().to_string(), files, request.taken_at))
        } else {
            Ok(has_files)
        }
    }

    /// No later request would find a staging directory that has left its path, so this also deletes
    /// its files.
    fn require_staging_in_place(&self, staging: &PathStaging) -> Result {
        let path = self.parent_path().join(&self.staging_name);
        let present =
            Inode::resolve(&path, LinkPolicy::None).map(|inode| FileId::of(&inode.metadata));
        if present.ok() == Some(staging.0.id()?) {
            return Ok(());
        }

        staging.clear()?;
        Err(replaced_meanwhile(&path))
    }

    /// Resolves the whole path again, because any of its directories may have been renamed.
    fn require_installed(&self, record: &PathRecord) -> Result {
        let path = &self.location.path;
        let present =
            Inode::resolve(path, LinkPolicy::None).map_err(|_| replaced_meanwhile(path))?;

        let is_installed = present.metadata.ino() == record.inode;
        if is_installed { Ok(()) } else { Err(replaced_meanwhile(path)) }
    }

    fn require_stopped_users(&self) -> Result {
        let containers = self.engine.list_mounts()?;
        let user = containers.iter().find(|container| {
            container.state != ContainerState::Stopped && self.location.is_mounted_by(container)
        });

        let Some(user) = user else { return Ok(()) };
        Err(refused(format!("container {} uses {}", user.name, self.location.path.display())))
    }

    fn parent_path(&self) -> &Path {
        self.location.path.parent().unwrap_or(&self.location.path)
    }
}

fn replaced_meanwhile(path: &Path) -> VolumeError {
    refused(format!("another process moved or replaced {} during the restore", path.display()))
}

/// A directory that only root can enter, and that has nothing but the files of a restore.
struct PathStaging(Directory);

impl PathStaging {
    /// Returns `None` if the entry is missing, or is anything else.
    fn find(parent: &Directory, name: &str) -> Result<Option<Self>> {
        let directory = match ignore_not_found(parent.pin(name))? {
            Some(inode) if inode.metadata.is_dir() => inode.into_directory()?,
            _ => return Ok(None),
        };
        if !directory.is_private()? {
            return Ok(None);
        }

        for entry in directory.names()? {
            let entry = entry?;
            if !STAGING_ENTRIES.iter().any(|known| entry == *known) {
                return Ok(None);
            }
        }
        Ok(Some(Self(directory)))
    }

    /// Replaces its contents with the synced files of the snapshot, and then records them.
    fn stage(
        &self,
        attempt: u64,
        replaced: Option<&Inode>,
        download: &mut dyn FnMut(&Directory) -> Result<RestoredTree>,
    ) -> Result<PathRecord> {
        let staging = &self.0;
        self.clear()?;
        // `syncfs` reports the write errors since this was opened.
        let handle = staging.open_handle()?;

        if download(staging)?.is_file {
            let tree = staging.child(TREE_NAME)?;
            match tree.names()?.next().transpose()? {
                Some(only) if tree.status(&only)?.is_file() => {
                    tree.rename(&only, staging, STAGED_NAME)?
                }
                _ => return Err(VolumeError::unexpected_message()),
            }
        } else {
            staging.rename(TREE_NAME, staging, STAGED_NAME)?;
        }

        if let Some(replaced) = replaced {
            inherit_label(staging.pin(STAGED_NAME)?, replaced)?;
        }
        nix::unistd::syncfs(&handle).map_err(io::Error::from)?;

        let staged = staging.pin(STAGED_NAME)?;
        let record =
            PathRecord { attempt, inode: staged.metadata.ino(), version: PathVersion::of(staged)? };
        STAGED_PATH.save_in(staging, RECORD_NAME, &record)?;
        Ok(record)
    }

    fn has_files(&self) -> Result<bool> {
        Ok(self.0.find(STAGED_NAME)?.is_some())
    }

    fn read_record(&self) -> Result<Option<PathRecord>> {
        Ok(STAGED_PATH.load_in(&self.0, RECORD_NAME)?)
    }

    fn clear(&self) -> Result {
        Ok(STAGING_ENTRIES.iter().try_for_each(|name| self.0.remove_tree(name))?)
    }
}
