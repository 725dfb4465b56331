//! Names the anonymous volumes that belong to a slot.
//!
//! For example, the image of `shop_db` declares `VOLUME /data`. Each container of slot 1 mounts a
//! volume with a name like `shop_db.1.data-49f653fe` there. The node derives that name alone, so
//! the next container finds the files even if no manager has heard of them yet.
//!
//! Without the label, only the node keeps the `VOLUME` of an image, by the [`ImageVolumeRules`].

pub use crate::deploy::VolumesByTarget;
use crate::{
    Labels, Mount, NodeId, TaskSpec, Timestamp, claims::Storage, is_default, text_enum::text_enum,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

/// Chooses the [`AnonymousOwner`].
pub const ANONYMOUS_LABEL: &str = "swarm.volume.anonymous";

/// The engine's label on a volume that a node keeps for a slot. A prune skips that volume.
pub const KEPT_VOLUME_LABEL: &str = "swarm.volume.kept";
/// Tells the operator what such a volume has: `SERVICE.SLOT:TARGET`.
pub const KEPT_FOR_LABEL: &str = "swarm.volume.kept-for";

/// A node keeps a written volume this long after its slot has left it, so that an operator who is
/// away for some days can still get the files.
pub const LEFT_VOLUME_LIFETIME: Duration = Duration::from_secs(LEFT_VOLUME_DAYS * 24 * 3600);
pub const LEFT_VOLUME_DAYS: u64 = 7;

/// No health check ends the first start on new data within this time. It is the default timeout of
/// a deployment.
pub const FIRST_START_TIMEOUT: Duration = Duration::from_secs(600);

/// Bounds the records that an image can cause for one slot. A further volume ends with its task.
pub const VOLUMES_PER_SLOT_MAX: usize = 16;
/// Bounds the status of a task. A volume with a longer target ends with its task.
const TARGET_BYTES_MAX: usize = 128;
/// Keeps a name short enough for a table.
const WORDS_BYTES_MAX: usize = 32;

text_enum! {
    /// What an anonymous volume belongs to.
    #[derive(Default)]
    AnonymousOwner as "AnonymousOwner" {
        #[default] Task = "task",
        Slot = "slot",
    }
}

#[must_use]
pub fn anonymous_label(labels: &Labels) -> Option<AnonymousOwner> {
    labels.get(ANONYMOUS_LABEL)?.parse().ok()
}

/// Tells a node what the anonymous volumes of a task become.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SlotVolumes {
    pub slot: u64,
    /// The volumes that the slot has. One that is older than the label has the engine's name.
    pub recorded: VolumesByTarget,
    /// The targets whose volumes end with their task.
    pub disposable: BTreeSet<String>,
}

/// Tells a node how it keeps the volume of an image's `VOLUME` for a slot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageVolumeRules {
    /// The targets whose volumes end with their task.
    #[serde(skip_serializing_if = "is_default")]
    pub disposable: BTreeSet<String>,
    /// The predecessor may keep running while the task starts, so the two must share no volume.
    #[serde(skip_serializing_if = "is_default")]
    pub starts_first: bool,
    /// When the slot came to this node from another one, or zero. Earlier volumes are stale.
    #[serde(skip_serializing_if = "is_default")]
    pub arrived_at: Timestamp,
}

/// The node on which a slot has last used the volume of its image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageVolumeHome {
    pub node: NodeId,
    /// See [`ImageVolumeRules::arrived_at`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub arrived_at: Timestamp,
}

/// Returns the name of a slot's new volume. It must never change.
#[must_use]
pub fn slot_volume_name(service: &str, slot: u64, target: &str) -> String {
    let words = target.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut words = Vec::from_iter(words).join("-");
    words.truncate(WORDS_BYTES_MAX);

    // FNV-1a keeps `/a/b` apart from `/a-b`. A forged collision stays within one container.
    let digest = target
        .bytes()
        .fold(0x811c_9dc5_u32, |digest, byte| (digest ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    format!("{service}.{slot}.{words}-{digest:08x}")
}

/// Spells a target as the engine reports it, such as `/data` for `/data/`.
#[must_use]
pub fn clean_target(target: &Path) -> String {
    PathBuf::from_iter(target.components()).display().to_string()
}

/// Whether a slot can keep a volume at this target.
#[must_use]
pub fn is_keepable_target(target: &str) -> bool {
    target.starts_with('/')
        && target.len() <= TARGET_BYTES_MAX
        && !target.contains(char::is_control)
        && !target.split('/').any(|part| part == "..")
}

/// Whether the mount takes the place of an anonymous volume at this target.
#[must_use]
pub fn hides_target(mount: &Mount, target: &str) -> bool {
    Path::new(&mount.target) == Path::new(target) && Storage::of(mount) != Some(Storage::Anonymous)
}

/// Whether the template mounts something other than an anonymous volume at this target.
#[must_use]
pub fn has_other_mount(template: &TaskSpec, target: &str) -> bool {
    let mut mounts = template.container_spec.iter().flat_map(|container| &container.mounts);
    mounts.any(|mount| hides_target(mount, target))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_slot_volume_never_changes() {
        assert_eq!(slot_volume_name("shop_db", 1, "/a/b"), "shop_db.1.a-b-ffa0fc0c");
        assert_eq!(slot_volume_name("shop_db", 2, "/a-b"), "shop_db.2.a-b-f79c7246");
    }
}
