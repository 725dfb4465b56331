//! Describes the data of a Compose project: what the client has in its folder, and what the leader
//! asks the nodes about it.

use super::{ImageLookup, PullPolicy};
use crate::{Payload, TaskId};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
};

/// Lets the manager decide what the binds and the volumes of a file with Compose's meaning become.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ComposeProject {
    /// The prefix that `docker compose up` gives to the volumes.
    pub name: String,
    /// An absolute path of the client, or empty.
    pub folder: String,
    /// The folder is on the node that has this host name and this inode.
    pub hostname: String,
    pub folder_inode: u64,
    /// The keys of the volumes that are not external and have no `name`.
    pub volume_keys: BTreeSet<String>,
    /// The services for which the file has no restart policy.
    pub without_restart: BTreeSet<String>,
    /// By the source in the specs.
    pub relative_binds: BTreeMap<String, RelativeBind>,
    /// The flag `--pull`.
    pub pull: bool,
    /// By the name of a service.
    pub pull_policies: BTreeMap<String, PullPolicy>,
    /// By the image in the file. A tag without an entry was not looked up.
    pub image_lookups: BTreeMap<String, ImageLookup>,
    /// The labels for the port of a route that the file lacks, by the name of a service. The spec
    /// has them if `ports` or `expose` name a port.
    pub detected_port_labels: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RelativeBind {
    /// Leads from the project's folder to the source, such as `./data`.
    pub path: String,
    /// Empty for a missing or empty folder.
    pub files: Vec<ProjectFile>,
    /// Why the client could not send the files.
    pub obstacle: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ProjectFile {
    /// Relative to the source of the bind. Empty for the source itself.
    pub path: String,
    /// Null for an empty folder.
    #[schemars(with = "Option<String>")]
    pub data: Option<Payload>,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
}

/// Whether a folder with only such entries counts as empty.
#[must_use]
pub fn is_placeholder(name: &OsStr) -> bool {
    [".gitkeep", ".keep", ".gitignore", ".DS_Store", "lost+found"]
        .iter()
        .any(|placeholder| name == *placeholder)
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurveyRequest {
    pub project: String,
    pub folder: String,
    /// The project that counts if no container has the name or the folder above.
    #[serde(default)]
    pub fallback_project: Option<String>,
    /// Names of volumes, and paths.
    pub sources: BTreeSet<String>,
    /// Otherwise a path through a symbolic link counts as filled, because a task of the client may
    /// have chosen its target.
    pub follows_links: bool,
    /// The tasks whose containers may have anonymous volumes that their slots lack.
    #[serde(default)]
    pub tasks: BTreeSet<TaskId>,
}

/// What one node has of a project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSurvey {
    pub folder_inode: Option<u64>,
    /// Covers the sources of the request, of `mounts` and of `unused_volumes`, and omits the
    /// missing ones.
    pub sources: BTreeMap<String, SourceContent>,
    /// The keys of the project's services that have a container of Compose.
    #[serde(default)]
    pub compose_services: BTreeSet<String>,
    pub mounts: Vec<ComposeMount>,
    /// The volumes of any Compose project that no container mounts, each with its key in the file.
    pub unused_volumes: BTreeMap<String, String>,
    /// The volumes of the requested tasks.
    pub task_volumes: BTreeMap<TaskId, VolumesByTarget>,
}

/// The names of volumes, by their targets.
pub type VolumesByTarget = BTreeMap<String, String>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceContent {
    Empty,
    Filled,
    /// A volume whose driver keeps the files elsewhere.
    Remote,
}

/// A bind or a volume of a container that Compose has created.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComposeMount {
    /// The key of the service.
    pub service: String,
    pub source: String,
    pub target: String,
    pub has_running_writer: bool,
    pub is_writable: bool,
    /// The container is stopped, and the next start of dockerd starts it again.
    #[serde(default)]
    pub returns_with_engine: bool,
}
