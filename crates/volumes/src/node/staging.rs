//! Holds incomplete data in a volume of another name. Only a volume is sure to be on the file system of the volumes.

use super::{
    engine::{Engine, EngineVolume},
    identity::CopyMarker,
};
use crate::{
    error::{Result, refused},
    messages::Labels,
    tree::short_hex,
};
use std::{
    fs::{self, File, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::SystemTime,
};
use swarm_files::{ignore_not_found, sync_dir};

/// Names the volume that the data is for.
pub const LABEL_DESTINATION: &str = "com.docker.swarm.incoming-volume";
/// No move has this number.
pub(super) const IMPORT_ATTEMPT: u64 = 0;
const TREE_NAME: &str = "tree";

#[must_use]
pub fn import_staging_name(volume: &str) -> String {
    Staging::name(volume, IMPORT_ATTEMPT)
}

/// Returns the name of the staging volume, if an import has yet to install its files at `mountpoint`. The volume is empty until then.
pub fn unfinished_import(volume: &str, mountpoint: &Path) -> Result<Option<String>> {
    let name = import_staging_name(volume);
    let Some((directory, data)) = mountpoint.parent().zip(mountpoint.file_name()) else { return Ok(None) };
    Ok(directory.with_file_name(&name).join(data).join(TREE_NAME).try_exists()?.then_some(name))
}

pub(super) struct Staging {
    name: String,
    pub(super) root: PathBuf,
    /// Becomes the directory of the volume.
    pub(super) tree: PathBuf,
    /// `syncfs` reports the write errors since this was opened.
    handle: File,
}

impl Staging {
    pub(super) fn name(volume: &str, attempt: u64) -> String {
        format!("incoming.{}.{attempt}", short_hex(volume.as_bytes()))
    }

    /// Returns `None` for an ordinary volume.
    pub(super) fn destination_of(volume: &EngineVolume) -> Option<&str> {
        let destination = volume.labels.as_ref()?.get(LABEL_DESTINATION)?;
        (volume.name == Self::name(destination, volume.name.rsplit('.').next()?.parse().ok()?)).then_some(destination)
    }

    pub(super) fn ensure(engine: &dyn Engine, volume: &str, attempt: u64) -> Result<Self> {
        let name = Self::name(volume, attempt);
        let created = engine.create_volume(&name, &[(LABEL_DESTINATION.to_owned(), volume.to_owned())].into())?.require_plain()?;
        let root = created.mountpoint;
        let handle = File::open(&root).map_err(|error| refused(format!("the agent cannot open {}: {error}", root.display())))?;
        handle.set_permissions(Permissions::from_mode(0o700))?;
        Ok(Self { name, tree: root.join(TREE_NAME), root, handle })
    }

    /// Postpones the removal of an abandoned staging volume.
    pub(super) fn touch(&self) -> Result {
        Ok(self.handle.set_modified(SystemTime::now())?)
    }

    pub(super) fn sync(&self) -> Result {
        Ok(rustix::fs::syncfs(&self.handle)?)
    }

    /// Empties `volume`. Its files are deleted with the staging volume.
    pub(super) fn take_files_of(&self, volume: &EngineVolume) -> Result {
        let replaced = self.root.join("replaced");
        ignore_not_found(fs::remove_dir_all(&replaced))?;
        Ok(fs::rename(&volume.mountpoint, replaced)?)
    }

    /// Creates the volume, calls `prepare`, and gives it the synced tree. The kernel refuses that if the volume has a file.
    pub(super) fn install(
        &self,
        engine: &dyn Engine,
        name: &str,
        labels: &Labels,
        prepare: impl FnOnce(&EngineVolume) -> Result,
    ) -> Result {
        let volume = engine.create_volume(name, labels)?.require_plain()?;
        prepare(&volume)?;
        fs::rename(&self.tree, &volume.mountpoint).map_err(|error| refused(format!("could not fill volume {name}: {error}")))?;
        sync_volume(&volume)?;
        // A prune may have deleted a part of the tree. The engine responds after a removal that has begun.
        if engine.inspect_volume(&self.name)?.is_none() {
            engine.remove_volume(name)?;
            return Err(refused(format!("a client removed volume {} during the copy", self.name)));
        }
        // Only a filled volume may end a loss. After a failure the agent marks it for its new record.
        drop(CopyMarker::default().write(&volume.mountpoint));
        Ok(())
    }
}

/// Makes the names of the volume and of its data directory durable.
pub(super) fn sync_volume(volume: &EngineVolume) -> Result {
    Ok(volume.mountpoint.ancestors().take(3).try_for_each(sync_dir)?)
}
