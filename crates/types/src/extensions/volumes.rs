//! Classifies the mounts that keep data on one node, and defines the API's views of their records and moves.

use crate::{Driver, Labels, Mount, MountType, TaskSpec, Timestamp, VolumeMoveId, text_enum::text_enum};
use serde::{Deserialize, Serialize};

/// Keeps each slot of a service on the node that has its local volumes. Overrides the default of the cluster.
pub const STICKY_LABEL: &str = "swarm.volume.sticky";
/// A volume of the local driver with one of these types keeps no data on its node.
const REMOTE_TYPES: [&str; 7] = ["nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs", "tmpfs"];
/// A bind mount below these paths holds sockets, devices or settings that each host has.
const SYSTEM_PATHS: [&str; 7] = ["/run", "/var/run", "/dev", "/proc", "/sys", "/etc/localtime", "/etc/timezone"];

/// Returns the value of [`STICKY_LABEL`].
#[must_use]
pub fn sticky_label(labels: &Labels) -> Option<bool> {
    labels.get(STICKY_LABEL)?.parse().ok()
}

/// Whether the mount is a named volume whose data is on one node.
#[must_use]
pub fn is_local_volume(mount: &Mount) -> bool {
    let is_local = |Driver { name, options }: &Driver| {
        matches!(name.as_str(), "" | "local") && options.get("type").is_none_or(|kind| !REMOTE_TYPES.contains(&kind.as_str()))
    };
    mount.kind == MountType::Volume
        && !mount.source.is_empty()
        && mount.volume_options.iter().flat_map(|options| &options.driver_config).all(is_local)
}

/// Returns the names of the local volumes. A name may be a template.
pub fn local_volume_sources(template: &TaskSpec) -> impl Iterator<Item = &str> {
    mounts(template).filter(|mount| is_local_volume(mount)).map(|mount| mount.source.as_str())
}

/// Whether a task would leave data behind on another node: it has a local volume or a writable bind.
#[must_use]
pub fn has_local_data(template: &TaskSpec) -> bool {
    mounts(template).any(|mount| is_local_volume(mount) || mount.kind == MountType::Bind && !mount.read_only)
}

/// Returns the sources of the writable binds that may hold data.
pub fn data_bind_sources(template: &TaskSpec) -> impl Iterator<Item = &str> {
    let binds = mounts(template).filter(|mount| mount.kind == MountType::Bind && !mount.read_only).map(|mount| mount.source.as_str());
    binds.filter(|source| !SYSTEM_PATHS.iter().any(|path| std::path::Path::new(source).starts_with(path)))
}

pub fn anonymous_volume_targets(template: &TaskSpec) -> impl Iterator<Item = &str> {
    mounts(template).filter(|mount| mount.kind == MountType::Volume && mount.source.is_empty()).map(|mount| mount.target.as_str())
}

fn mounts(template: &TaskSpec) -> impl Iterator<Item = &Mount> {
    template.container_spec.iter().flat_map(|container| &container.mounts)
}

/// Expands plain fields such as `{{.Task.Slot}}`. Returns `None` for any other template, whose cost its author controls, and for a name
/// that no file system accepts.
pub fn expand_source(mut source: &str, value_of: impl Fn(&str) -> Option<String>) -> Option<String> {
    const NAME_BYTES_MAX: usize = 255;
    let mut name = String::new();
    while let Some((literal, rest)) = source.split_once("{{").filter(|_| name.len() <= NAME_BYTES_MAX) {
        let (field, rest) = rest.split_once("}}")?;
        name.extend([literal, &value_of(field.trim())?]);
        source = rest;
    }
    (name.len() + source.len() <= NAME_BYTES_MAX).then(|| name + source)
}

text_enum! {
    /// The phases of a move only advance.
    #[derive(Default)]
    MovePhase as "MovePhase" {
        /// The nodes copy the volumes while the tasks run.
        #[default] Copying = "copying",
        /// The successors reserve their resources and pull their images on the target.
        Preparing = "preparing",
        Stopping = "stopping",
        /// No task runs. The nodes copy the rest and verify the result.
        Finishing = "finishing",
        /// The planner returns the slots to the source.
        Cancelling = "cancelling",
        Completed = "completed",
        Failed = "failed",
    }
}

impl MovePhase {
    #[must_use]
    pub fn is_terminal(self) -> bool {
        self >= Self::Completed
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeMoveStatus {
    #[serde(rename = "ID")]
    pub id: VolumeMoveId,
    pub volumes: Vec<String>,
    /// A host name.
    pub source: String,
    /// A host name.
    pub target: String,
    pub phase: MovePhase,
    pub error: String,
    /// Counts from zero again after an election.
    pub copied_bytes: u64,
    pub started_at: Timestamp,
}

/// The data of one slot in one local volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeUse {
    pub volume: String,
    pub service: String,
    /// Zero for a job.
    pub slot: u64,
    /// A host name.
    pub node: String,
    /// Whether the slot waits for that node. Otherwise it may start elsewhere, without its data.
    pub sticky: bool,
}

impl VolumeUse {
    /// Says what a drain of its node does to the slot.
    #[must_use]
    pub fn describe_drain(&self) -> String {
        let effect = if self.sticky { "stops, and cannot run on another node" } else { "starts on another node without that data" };
        format!("volume {} stays on {}: {} {effect}", self.volume, self.node, self.slot_name())
    }

    /// Returns a name such as `db.1`.
    #[must_use]
    pub fn slot_name(&self) -> String {
        if self.slot == 0 { self.service.clone() } else { format!("{}.{}", self.service, self.slot) }
    }
}
