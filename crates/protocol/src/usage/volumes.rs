//! The volumes that accompany a usage report.

use serde::{Deserialize, Serialize};

/// With the limits of the report, these keep the message below `NODE_MESSAGE_BYTES_MAX`.
pub(super) const VOLUMES_MAX: usize = 2000;
/// For all texts of one volume together.
pub(super) const VOLUME_BYTES_MAX: usize = 512;

/// The named volumes of one engine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeList {
    /// Differs between any two different lists of one node.
    pub revision: u64,
    pub volumes: Vec<NamedVolume>,
    /// Set if the engine did not respond, or if volumes exceed the limits.
    pub is_incomplete: bool,
}

impl VolumeList {
    /// Sorts the volumes by name, and drops duplicates and those beyond the limits.
    pub fn enforce_limits(&mut self) {
        self.volumes.sort_unstable();
        self.volumes.dedup_by(|a, b| a.name == b.name);

        let count = self.volumes.len();
        self.volumes.retain(|volume| {
            volume.name.len() + volume.driver.len() + volume.stack.len() <= VOLUME_BYTES_MAX
        });
        self.volumes.truncate(VOLUMES_MAX);
        self.volumes.shrink_to_fit();
        self.is_incomplete |= self.volumes.len() < count;
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NamedVolume {
    pub name: String,
    pub driver: String,
    /// Empty outside of a stack.
    pub stack: String,
}
