//! Names the local volumes of a task, and defines the API's views of their records and moves.

use super::claims::{Storage, is_bind_path};
use crate::{
    Labels, Mount, NodeId, ServiceId, TaskSpec, Timestamp, VolumeMoveId, text_enum::text_enum,
};
use serde::{Deserialize, Serialize};

/// Keeps each slot of a service on the node that has its local volumes. Overrides the default of
/// the cluster.
pub const STICKY_LABEL: &str = "swarm.volume.sticky";

/// Says that the constraint on `node.hostname` only keeps the service with its data, so a restore
/// on another node may change it. `swarm adopt` sets it with such a constraint.
pub const TIED_LABEL: &str = "swarm.volume.tied";

/// Keeps all slots of a sticky service on one copy of its data. Its value says whether more than
/// one of them may write.
pub const WRITERS_LABEL: &str = "swarm.volume.writers";

text_enum! {
    /// The values of [`WRITERS_LABEL`].
    #[derive(Default)]
    VolumeWriters as "VolumeWriters" {
        #[default] One = "one",
        Many = "many",
    }
}

#[must_use]
pub fn writers_label(labels: &Labels) -> Option<VolumeWriters> {
    labels.get(WRITERS_LABEL)?.parse().ok()
}

/// Whether the name has the form that the engine gives to an anonymous volume.
#[must_use]
pub fn is_generated_name(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Names the volume that keeps the files which a move or a restore has replaced.
#[must_use]
pub fn replaced_volume_name(volume: &str, attempt: u64) -> String {
    format!("{volume}.replaced.{attempt}")
}

/// The inverse of [`replaced_volume_name`].
#[must_use]
pub fn replaced_volume_origin(name: &str) -> Option<&str> {
    name.rsplit_once(".replaced.").map(|(volume, _)| volume)
}

/// Returns the value of [`STICKY_LABEL`].
#[must_use]
pub fn sticky_label(labels: &Labels) -> Option<bool> {
    labels.get(STICKY_LABEL)?.parse().ok()
}

#[must_use]
pub fn has_tied_label(labels: &Labels) -> bool {
    labels.contains_key(TIED_LABEL)
}

/// Whether the mount is a named volume whose data is on one node.
#[must_use]
pub fn is_local_volume(mount: &Mount) -> bool {
    Storage::of(mount) == Some(Storage::Volume)
}

/// Returns the names of the local volumes. A name may be a template.
pub fn local_volume_sources(template: &TaskSpec) -> impl Iterator<Item = &str> {
    let mounts = template.container_spec.iter().flat_map(|container| &container.mounts);
    mounts.filter(|mount| is_local_volume(mount)).map(|mount| mount.source.as_str())
}

/// Expands plain fields such as `{{.Task.Slot}}`. Returns `None` for any other template, whose cost
/// its author controls, and for a name that no file system accepts.
pub fn expand_source(
    mut source: &str,
    value_of: impl Fn(&str) -> Option<String>,
) -> Option<String> {
    const NAME_BYTES_MAX: usize = 255;

    let mut name = String::new();
    while name.len() <= NAME_BYTES_MAX
        && let Some((literal, rest)) = source.split_once("{{")
    {
        let (field, rest) = rest.split_once("}}")?;
        name.extend([literal, &value_of(field.trim())?]);
        source = rest;
    }

    if name.len() + source.len() > NAME_BYTES_MAX {
        return None;
    }
    Some(name + source)
}

/// Returns the name of a slot's data in the records. `None` if it depends on the task's id or on
/// its node.
#[must_use]
pub fn resolve_name(
    source: &str,
    service: Option<ServiceId>,
    service_name: &str,
    slot: u64,
) -> Option<String> {
    expand_source(source, |field| match field {
        ".Service.ID" => Some(service.map(|id| id.to_string()).unwrap_or_default()),
        ".Service.Name" => Some(service_name.to_owned()),
        ".Task.Slot" if slot > 0 => Some(slot.to_string()),
        _ => None,
    })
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
    /// Present if the files come from a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<VolumeRestoreStatus>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeRestoreStatus {
    /// The time of the backup.
    pub taken_at: Timestamp,
    pub total_bytes: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct StartedVolumeMove {
    #[serde(flatten)]
    pub status: VolumeMoveStatus,
    /// The slots that have the volumes on the source or on the target.
    #[serde(default)]
    pub uses: Vec<VolumeUse>,
    /// The global services whose tasks a restore starts again. They have no slots in `uses`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub global_uses: Vec<GlobalVolumeUse>,
    /// Names the binds that stay behind, and the volumes that get the present files of the target.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// A global service whose task on one node mounts the data, itself or in a sidecar.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct GlobalVolumeUse {
    pub service: String,
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
}

#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeWarnings {
    /// Names the copies that may have writes which the current data lacks.
    pub warnings: Vec<String>,
}

/// How the data of a lost node returns.
#[derive(Debug, Clone, Default, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct NodeRestorePlan {
    /// The restores to start. No two of them have a volume in common.
    pub restores: Vec<PlannedRestore>,
    /// The restores that an earlier request has started, and that have not ended.
    pub running: Vec<StartedVolumeMove>,
    /// One sentence for each volume that needs a decision of the operator.
    pub obstacles: Vec<String>,
    /// One sentence for each saved volume that no task misses.
    pub omissions: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct PlannedRestore {
    /// The volume or the bind that the request names.
    pub volume: String,
    /// The node whose backups count.
    pub from: NodeId,
    /// All data that returns with this request.
    pub volumes: Vec<String>,
}

/// Something that a drain leaves on its node or deletes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct DrainWarning {
    pub kind: DrainWarningKind,
    /// The name of a volume, or the path of a bind. Empty for the other kinds.
    pub name: String,
    /// The rows of the preview that it concerns.
    pub tasks: Vec<String>,
    /// Every client shows this sentence.
    pub text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DrainWarningKind {
    Volume,
    Bind,
    // Also stands for the other files that end with a container. An older client would fail on a
    // new kind.
    AnonymousVolume,
    Containers,
    Task,
}

/// The data of one slot in one local volume or writable bind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeUse {
    /// A name, or the path of a bind.
    pub volume: String,
    pub service: String,
    /// Zero for a job.
    pub slot: u64,
    /// A host name.
    pub node: String,
    /// Whether the slot waits for that node. Otherwise it may start elsewhere, without its data.
    pub sticky: bool,
    /// Whether the use counts only because the node has yet to report if the copy has files. Only
    /// the list for one node says so.
    #[serde(rename = "Unchecked", default, skip_serializing_if = "crate::is_default")]
    pub is_unchecked: bool,
}

impl VolumeUse {
    /// Says what a drain of its node does to the slot. `moves` is `None` if the slot has no task on
    /// the node.
    #[must_use]
    pub fn describe_drain(&self, tasks: Vec<String>, moves: Option<bool>) -> DrainWarning {
        let effect = match moves {
            Some(true) if self.sticky && self.is_unchecked => "stops, and waits if it has written",
            Some(true) => "starts on another node without that data",
            Some(false) => "stops, and cannot run on another node",
            None if self.sticky => "cannot run on another node",
            None => "may start on another node without that data",
        };
        let (kind, noun) = if is_bind_path(&self.volume) {
            (DrainWarningKind::Bind, "path")
        } else {
            (DrainWarningKind::Volume, "volume")
        };

        let mut text =
            format!("{noun} {} stays on {}: {} {effect}", self.volume, self.node, self.slot_name());
        if self.is_unchecked {
            text.push_str(" (the node has not reported yet whether it has files)");
        }
        DrainWarning { kind, name: self.volume.clone(), tasks, text }
    }

    /// Returns a name such as `db.1`.
    #[must_use]
    pub fn slot_name(&self) -> String {
        if self.slot == 0 {
            self.service.clone()
        } else {
            format!("{}.{}", self.service, self.slot)
        }
    }
}
