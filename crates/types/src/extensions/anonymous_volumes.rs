//! Names the anonymous volumes that belong to a slot.
//!
//! For example, the image of `shop_db` declares `VOLUME /data`. Each container of slot 1 mounts a
//! volume with a name like `shop_db.1.data-49f653fe` there. The node derives that name alone, so
//! the next container finds the files even if no manager has heard of them yet.

pub use crate::deploy::VolumesByTarget;
use crate::{Labels, Mount, TaskSpec, claims::Storage, text_enum::text_enum};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

/// Chooses the [`AnonymousOwner`].
pub const ANONYMOUS_LABEL: &str = "swarm.volume.anonymous";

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
