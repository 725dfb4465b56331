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
use swarm_protocol::volumes::{VolumeError, check_name};
use swarm_types::{
    Labels,
    backups::policy::EXCLUDE_LABEL,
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
        engine.inspect_volume(name)?.map(|volume| Self::of_volume(engine, volume)).transpose()
    }

    pub(super) fn require(engine: &dyn Engine, name: &str) -> Result<Self> {
        let location = Self::find(engine, name)?
            .ok_or_else(|| refused(format!("volume {name} does not exist")))?;

        match ignore_not_found(Inode::resolve(&location.path, LinkPolicy::None))? {
            Some(_) => Ok(location),
            None => Err(refused(format!("{} does not exist", location.path.display()))),
        }
    }

    fn of_volume(engine: &dyn Engine, volume: EngineVolume) -> Result<Self> {
        let bound = bound_path(&volume);
        let path = match bound {
            Some(bound) => resolve_host_path(bound)?,
            None if volume.driver == "local" => find_local_files(&volume)?,
            None => find_plugin_files(engine, &volume)?,
        };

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

fn find_local_files(volume: &EngineVolume) -> Result<PathBuf> {
    let path = real_path(&volume.mountpoint, LinkPolicy::All)?;

    let has_device = volume.options.as_ref().is_some_and(|options| options.contains_key("device"));
    if has_device && !is_mount_point(&path)? {
        return Err(refuse_unmounted(volume));
    }
    Ok(path)
}

fn find_plugin_files(engine: &dyn Engine, volume: &EngineVolume) -> Result<PathBuf> {
    let EngineVolume { name, driver, .. } = volume;

    // The mount point of an unused volume may be an empty directory.
    if !engine.list_users(name)?.iter().any(|user| user.is_running) {
        return Err(refuse_unmounted(volume));
    }

    // For a plugin that runs in a container, only the list has the path on the host. An inspection
    // has the path inside that container.
    let listed = engine.list_volumes("")?.into_iter().find(|other| other.name == *name);
    let mountpoint = match listed {
        Some(listed) if listed.mountpoint.as_os_str().is_empty() => volume.mountpoint.clone(),
        Some(listed) => listed.mountpoint,
        None => return Err(refused(format!("the plugin {driver} does not list volume {name}"))),
    };

    // The engine lists the root of that container if the plugin names no path.
    if !mountpoint.is_absolute() || mountpoint.ends_with("rootfs") {
        return Err(refused(format!(
            "the plugin {driver} does not reveal where it mounts volume {name}; \
             save it with another tool, and list its target in {EXCLUDE_LABEL}"
        )));
    }
    Ok(real_path(&mountpoint, LinkPolicy::All)?)
}

fn refuse_unmounted(volume: &EngineVolume) -> VolumeError {
    refused(format!(
        "volume {} is mounted only while a container uses it, and none runs on its node; \
         keep a service running there that mounts it, or save it with another tool and list its \
         target in {EXCLUDE_LABEL}",
        volume.name
    ))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{Node, assert_refused};

    #[test]
    fn the_volume_of_a_plugin_is_read_while_a_container_mounts_it() {
        let node = Node::with_files("echo row >table");
        let add_volume = |name: &str, mountpoint: PathBuf| {
            let driver = "nas".to_owned();
            node.add_volume(EngineVolume {
                name: name.into(),
                driver,
                mountpoint,
                ..EngineVolume::default()
            });
        };
        add_volume("shown", node.data());
        add_volume("hidden", PathBuf::new());
        let find = |name| DataPath::require(&node.engine, name).map(|location| location.path);

        node.set_user(true, false);
        assert_refused(find("shown"), "only while a container uses it");

        node.set_user(true, true);
        assert_eq!(find("shown"), Ok(node.data().canonicalize().unwrap()));
        assert_refused(find("hidden"), "does not reveal");
    }
}
