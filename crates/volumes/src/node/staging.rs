//! Holds incomplete data in a volume of another name. Only a volume is sure to be on the file
//! system of the volumes.

use super::{
    directories::{open_data, open_parent},
    engine::{Engine, EngineVolume},
    identity::CopyMarker,
};
use crate::{
    error::{Result, refused},
    tree::short_hex,
};
use std::{fs::File, io, path::Path, time::SystemTime};
use swarm_files::{beneath::Directory, ignore_not_found};
use swarm_types::Labels;

/// Names the volume that the data is for.
pub const LABEL_DESTINATION: &str = "com.docker.swarm.incoming-volume";
/// No move has this number.
pub(super) const IMPORT_ATTEMPT: u64 = 0;
/// The entry of a staging directory that becomes the directory of the volume.
pub(super) const TREE_NAME: &str = "tree";

#[must_use]
pub fn import_staging_name(volume: &str) -> String {
    Staging::name(volume, IMPORT_ATTEMPT)
}

/// Returns the name of the staging volume, if an import has yet to install its files at
/// `mountpoint`. The volume is empty until then.
pub fn unfinished_import(volume: &str, mountpoint: &Path) -> Result<Option<String>> {
    let name = import_staging_name(volume);
    let Some(directory) = mountpoint.parent() else { return Ok(None) };
    let Some(data) = mountpoint.file_name() else { return Ok(None) };

    let staging_path = directory.with_file_name(&name).join(data);
    let Some(staging) = ignore_not_found(open_data(&staging_path))? else {
        return Ok(None);
    };
    Ok(if staging.find(TREE_NAME)?.is_some() { Some(name) } else { None })
}

pub(super) struct Staging {
    name: String,
    /// Only its owner can enter it.
    pub(super) root: Directory,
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
        let attempt: u64 = volume.name.rsplit('.').next()?.parse().ok()?;
        (volume.name == Self::name(destination, attempt)).then_some(destination)
    }

    pub(super) fn ensure(engine: &dyn Engine, volume: &str, attempt: u64) -> Result<Self> {
        let name = Self::name(volume, attempt);
        let created = engine
            .create_volume(&name, &[(LABEL_DESTINATION.to_owned(), volume.to_owned())].into())?
            .require_plain()?;

        let root = open_data(&created.mountpoint)?;
        root.set_mode(0o700)?;
        Ok(Self { name, handle: root.open_handle()?, root })
    }

    /// Postpones the removal of an abandoned staging volume.
    pub(super) fn touch(&self) -> Result {
        Ok(self.handle.set_modified(SystemTime::now())?)
    }

    pub(super) fn sync(&self) -> Result {
        Ok(nix::unistd::syncfs(&self.handle).map_err(io::Error::from)?)
    }

    /// Empties `volume`. Its files are deleted with the staging volume.
    pub(super) fn take_files_of(&self, volume: &EngineVolume) -> Result {
        const REPLACED_NAME: &str = "replaced";
        self.root.remove_tree(REPLACED_NAME)?;

        let (parent, data_name) = open_parent(&volume.mountpoint)?;
        Ok(parent.rename(data_name, &self.root, REPLACED_NAME)?)
    }

    /// Creates the volume, calls `prepare`, and gives it the synced tree. The kernel refuses that
    /// if the volume has a file.
    pub(super) fn install(
        &self,
        engine: &dyn Engine,
        name: &str,
        labels: &Labels,
        prepare: impl FnOnce(&EngineVolume) -> Result,
    ) -> Result {
        let volume = engine.create_volume(name, labels)?.require_plain()?;
        prepare(&volume)?;

        let (parent, data_name) = open_parent(&volume.mountpoint)?;
        self.root
            .rename(TREE_NAME, &parent, data_name)
            .map_err(|error| refused(format!("could not fill volume {name}: {error}")))?;
        sync_volume(&volume)?;

        // A prune may have deleted a part of the tree. The engine responds after a removal that has
        // begun.
        if engine.inspect_volume(&self.name)?.is_none() {
            engine.remove_volume(name)?;
            return Err(refused(format!("a client removed volume {} during the copy", self.name)));
        }

        // Only a filled volume may end a loss. After a failure the agent marks it for its new
        // record.
        drop(CopyMarker::default().write(&volume.mountpoint));
        Ok(())
    }
}

/// Makes the names of the volume and of its data directory durable.
pub(super) fn sync_volume(volume: &EngineVolume) -> Result {
    Ok(volume.mountpoint.ancestors().take(3).try_for_each(|path| open_data(path)?.sync())?)
}
