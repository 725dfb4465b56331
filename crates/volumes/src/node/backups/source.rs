//! Finds the files of a volume or a bind, and the containers that can write them.

use super::frozen::SourceTree;
use crate::{
    error::{Result, refused},
    node::{
        engine::{ContainerMounts, Engine, EngineVolume},
        scope::label_origin,
    },
};
use serde::{Deserialize, Serialize};
use std::path::{Component, Path, PathBuf};
use swarm_files::{
    beneath::{Directory, Inode, LinkPolicy, real_path},
    ignore_not_found,
};
use swarm_protocol::volumes::check_name;
use swarm_types::{
    Labels,
    claims::{bound_device, is_bind_path},
};

/// Where the data with one name is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DataPath {
    /// Has no symbolic link.
    pub(super) path: PathBuf,
    /// The name of the volume, or the path in the mounts of the bind.
    pub(super) mount_source: PathBuf,
    /// Whether it is outside the engine's directory. A mount of a parent then counts as a use.
    pub(super) is_host_path: bool,
    /// The labels for a snapshot.
    pub(super) labels: Labels,
}

impl DataPath {
    /// Returns `None` for a missing volume. The path of a bind may be missing.
    pub(super) fn find(engine: &dyn Engine, name: &str) -> Result<Option<Self>> {
        engine.require_local()?;

        if is_bind_path(name) {
            return Ok(Some(Self {
                path: resolve_host_path(name)?,
                mount_source: name.into(),
                is_host_path: true,
                labels: Labels::new(),
            }));
        }

        check_name(name)?;
        engine.inspect_volume(name)?.map(Self::of_volume).transpose()
    }

    pub(super) fn require(engine: &dyn Engine, name: &str) -> Result<Self> {
        let location = Self::find(engine, name)?
            .ok_or_else(|| refused(format!("volume {name} does not exist")))?;

        match ignore_not_found(Inode::resolve(&location.path, LinkPolicy::None))? {
            Some(_) => Ok(location),
            None => Err(refused(format!("{} does not exist", location.path.display()))),
        }
    }

    fn of_volume(volume: EngineVolume) -> Result<Self> {
        if volume.driver != "local" {
            return Err(refused(format!(
                "volume {} has the driver {}",
                volume.name, volume.driver
            )));
        }

        let bound = bound_path(&volume);
        let path = match bound {
            Some(bound) => resolve_host_path(bound)?,
            None => real_path(&volume.mountpoint, LinkPolicy::All)?,
        };

        let has_device =
            volume.options.as_ref().is_some_and(|options| options.contains_key("device"));
        if bound.is_none() && has_device && !is_mount_point(&path)? {
            return Err(refused(format!(
                "the device of volume {} is mounted only while a container uses it",
                volume.name
            )));
        }

        Ok(Self {
            path,
            is_host_path: bound.is_some(),
            labels: label_origin(&volume),
            mount_source: volume.name.into(),
        })
    }

    pub(super) fn tree(&self) -> SourceTree {
        let is_file = Inode::resolve(&self.path, LinkPolicy::None)
            .is_ok_and(|inode| inode.metadata.is_file());
        SourceTree { path: self.path.clone(), is_file }
    }

    /// Whether the container has a writable mount of the data or of a part of it.
    pub(super) fn is_mounted_by(&self, container: &ContainerMounts) -> bool {
        container
            .writable
            .iter()
            .any(|mount| mount.starts_with(&self.path) || mount.starts_with(&self.mount_source))
    }

    pub(super) fn is_writable_by(&self, container: &ContainerMounts) -> bool {
        let is_parent =
            |mount: &PathBuf| self.path.starts_with(mount) || self.mount_source.starts_with(mount);
        self.is_mounted_by(container)
            || (self.is_host_path && container.writable.iter().any(is_parent))
    }
}

/// Returns the path of the host that the options of a local volume bind.
pub(super) fn bound_path(volume: &EngineVolume) -> Option<&str> {
    if volume.driver != "local" {
        return None;
    }

    bound_device(volume.options.as_ref()?)
}

pub(super) fn is_mount_point(path: &Path) -> Result<bool> {
    if path.parent().is_none() {
        return Ok(true);
    }

    let Some((parent, name)) = ignore_not_found(Directory::open_parent(path, LinkPolicy::None))?
    else {
        return Ok(false);
    };
    let Some(entry) = parent.find(name)? else { return Ok(false) };
    Ok(entry.id.device != parent.id()?.device)
}

/// Follows a link only in the root directory, such as `/home`. Elsewhere a task may have made it,
/// to reach the files of the host.
pub(super) fn resolve_host_path(name: &str) -> Result<PathBuf> {
    let path = Path::new(name);
    if path.components().any(|component| component == Component::ParentDir) {
        return Err(refused(format!(
            "{name} has \"..\", which a backup does not follow; use the real path"
        )));
    }

    Ok(real_path(path, LinkPolicy::TopLevel)?)
}
