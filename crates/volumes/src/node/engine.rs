//! What the operations need from the container engine.

use super::directories::open_data;
use crate::error::{Result, refused};
use serde::Deserialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read,
    path::PathBuf,
    process::Command,
};
use swarm_engine_settings::IdMapping;
use swarm_files::ignore_not_found;
use swarm_types::{
    Labels, TaskId,
    anonymous_volumes::VolumesByTarget,
    deploy::{ComposeMount, SurveyRequest},
};

pub trait Engine: Send + Sync {
    fn list_volumes(&self, filters: &str) -> Result<Vec<EngineVolume>>;
    fn inspect_volume(&self, name: &str) -> Result<Option<EngineVolume>>;
    /// Returns an existing volume unchanged.
    fn create_volume(&self, name: &str, labels: &Labels) -> Result<EngineVolume> {
        self.create_volume_with(name, labels, &Labels::new())
    }
    /// `options` are those of the local driver.
    fn create_volume_with(
        &self,
        name: &str,
        labels: &Labels,
        options: &Labels,
    ) -> Result<EngineVolume>;
    /// Succeeds if the volume does not exist.
    fn remove_volume(&self, name: &str) -> Result;
    /// Includes stopped containers.
    fn list_users(&self, volume: &str) -> Result<Vec<Container>>;
    /// Covers the containers with the name or the folder of the project, including stopped ones.
    /// Adds, without a service, each mount by which another container than a task writes the same
    /// data or a source of the request, now or after the next start of the engine.
    fn survey_containers(&self, request: &SurveyRequest) -> Result<ComposeContainers>;
    /// Returns the volumes that the container of each task mounts, including stopped containers.
    fn list_task_volumes(&self) -> Result<BTreeMap<TaskId, VolumesByTarget>>;
    /// Fails if the container runs.
    fn remove_container(&self, id: &str) -> Result;
    /// Covers all containers, including stopped ones.
    fn list_mounts(&self) -> Result<Vec<ContainerMounts>>;
    /// Returns a text that changes with each exit of the container, or `None` if it is removed.
    fn find_exit_time(&self, id: &str) -> Result<Option<String>>;
    /// Returns the directory with the freezer of a running container.
    fn find_cgroup(&self, id: &str) -> Result<PathBuf>;
    /// Returns the standard output of a shell command. A read fails in place of its end unless the
    /// command exits with 0.
    ///
    /// A read fails with `WouldBlock` after a second without output, and may be repeated. Dropping
    /// the reader ends the command.
    fn run_in_task(&self, task: &str, command: &str) -> Result<Box<dyn Read + '_>>;
    /// Returns the command of a process that calls `run_freezer` with this engine. A signal to the
    /// process group of the caller must not reach that process.
    fn freezer_command(&self) -> Command;
    /// Returns the user namespace of the engine's containers.
    fn id_mapping(&self) -> Result<IdMapping>;
    /// Whether the volume has containers, and all of them have `--userns host`.
    fn has_only_host_users(&self, volume: &str) -> Result<bool>;
    /// Fails if the paths of the engine are not those of this process.
    fn require_local(&self) -> Result;
}

/// The part of a [`NodeSurvey`](swarm_types::deploy::NodeSurvey) that comes from containers.
#[derive(Debug, Default)]
pub struct ComposeContainers {
    /// The keys of the services that have a container.
    pub services: BTreeSet<String>,
    pub mounts: Vec<ComposeMount>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EngineVolume {
    pub(crate) name: String,
    pub(crate) driver: String,
    pub(crate) scope: String,
    pub(crate) mountpoint: PathBuf,
    pub(crate) labels: Option<Labels>,
    pub(crate) options: Option<Labels>,
}

#[derive(Debug, Clone)]
pub struct Container {
    pub id: String,
    pub name: String,
    pub is_task: bool,
    pub is_running: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerMounts {
    pub id: String,
    pub name: String,
    pub state: ContainerState,
    /// The names of the volumes and the paths of the host that it can write.
    pub writable: Vec<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContainerState {
    Stopped,
    Running,
    Paused,
}

impl EngineVolume {
    /// Whether the data is in the directory of the volume. With options, the engine mounts
    /// something there or sets a quota.
    pub(super) fn is_plain(&self) -> bool {
        self.driver == "local" && self.options.as_ref().is_none_or(Labels::is_empty)
    }

    /// Returns the name of a volume with `o: bind`, and the folder of the host that it writes.
    #[must_use]
    pub fn to_bound_folder(&self) -> Option<(String, String)> {
        let options = self.options.as_ref()?;
        if options.get("o")?.split(',').any(|option| option == "ro") {
            return None;
        }

        let device = swarm_types::claims::bound_device(options)?;
        Some((self.name.clone(), device.trim_end_matches('/').to_owned()))
    }

    pub(super) fn require_plain(self) -> Result<Self> {
        if self.is_plain() {
            Ok(self)
        } else {
            Err(refused(format!("volume {} has a driver or driver options", self.name)))
        }
    }

    /// The directory is missing after a crash between the two renames that replace a kept copy.
    pub(super) fn is_empty(&self) -> Result<bool> {
        match ignore_not_found(open_data(&self.mountpoint))? {
            Some(data) => Ok(data.is_empty()?),
            None => Ok(true),
        }
    }

    pub(super) fn labels(&self) -> Labels {
        self.labels.clone().unwrap_or_default()
    }
}

/// Returns the mapping with which the files of a volume leave this node.
pub(super) fn find_outgoing_ids(engine: &dyn Engine, volume: &str) -> Result<IdMapping> {
    let of_engine = engine.id_mapping()?;

    // Such containers will have the same ids on a node that remaps all others.
    if of_engine.is_identity() && engine.has_only_host_users(volume)? {
        return Ok(IdMapping::empty());
    }
    Ok(of_engine)
}

pub(super) fn find_plain(engine: &dyn Engine, name: &str) -> Result<Option<EngineVolume>> {
    engine.inspect_volume(name)?.map(EngineVolume::require_plain).transpose()
}

pub(super) fn require_volume(engine: &dyn Engine, name: &str) -> Result<EngineVolume> {
    find_plain(engine, name)?.ok_or_else(|| refused(format!("volume {name} does not exist")))
}

/// Returns the containers of tasks. A stopped standalone container counts as a user, because it may
/// start again.
pub(super) fn check_users(
    engine: &dyn Engine,
    volume: &str,
    may_tasks_run: bool,
) -> Result<Vec<Container>> {
    let users = engine.list_users(volume)?;
    match users.iter().find(|user| !user.is_task || (user.is_running && !may_tasks_run)) {
        Some(user) => Err(refused(format!("container {} uses volume {volume}", user.name))),
        None => Ok(users),
    }
}

/// The history of a service keeps stopped containers, and the engine removes no volume that has
/// one.
pub(super) fn remove_unused(engine: &dyn Engine, volume: &str) -> Result {
    for task in check_users(engine, volume, false)? {
        engine.remove_container(&task.id)?;
    }

    engine.remove_volume(volume)
}

/// A stopped container finds the files that the volume has at its next start.
pub(super) fn require_stopped_users(engine: &dyn Engine, volume: &str) -> Result {
    let running = engine.list_users(volume)?.into_iter().find(|user| user.is_running);
    match running {
        Some(user) => Err(refused(format!("container {} uses volume {volume}", user.name))),
        None => Ok(()),
    }
}
