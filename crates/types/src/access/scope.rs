//! Tells a node how far a request may reach. A manager judges by names, and only the node sees what
//! a name stands for.
//!
//! For example, the volume `shop_data` has the name of the stack `shop`. With the option `o: bind`
//! it is a directory of the host.

use crate::TaskId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Names the restricted stack that has created a volume.
pub const LABEL_VOLUME_OWNER: &str = "com.docker.swarm.volume.owner";

/// What the name of a volume, or the path of a bind, may stand for on its node.
///
/// A *plain* volume has the driver `local` and no options, so its files are in the engine's own
/// directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountScope {
    /// Every volume and every path.
    Any,
    PlainVolume,
    /// A plain volume whose labels name this stack as its owner.
    OwnVolume {
        stack: String,
    },
    /// A path of the host that passes no symbolic link.
    ExactPath,
}

/// The containers that a backup may pause.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PauseScope {
    /// Includes the containers that belong to no task.
    #[default]
    Any,
    Tasks(BTreeSet<TaskId>),
}

/// The volumes that must have neither a driver nor options on the node.
///
/// The spec shows neither. But the engine ignores a spec for an existing volume, and an admin may
/// have created that with `o: bind`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlainVolumes {
    pub names: BTreeSet<String>,
    /// Only the node expands a name such as `shop_{{index .Service.Labels "env"}}`, so each volume
    /// that starts with `shop_` counts.
    pub prefixes: BTreeSet<String>,
    pub granted: BTreeSet<String>,
}

impl PlainVolumes {
    /// Returns texts of which each of these volumes starts with one. The list is empty if the node
    /// has nothing to confirm.
    #[must_use]
    pub fn name_starts(&self) -> Vec<&str> {
        self.names.iter().chain(&self.prefixes).map(String::as_str).collect()
    }

    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        let is_mounted = self.names.contains(name)
            || self.prefixes.iter().any(|prefix| name.starts_with(prefix));
        is_mounted && !self.granted.contains(name)
    }

    /// Returns the reason if this volume of the node forbids to enter the task.
    pub fn check(&self, name: &str, driver: &str, has_options: bool) -> Result<(), String> {
        let is_plain = driver == "local" && !has_options;
        if is_plain || !self.contains(name) {
            return Ok(());
        }

        Err(format!(
            "volume {name} has a driver or driver options on its node, so entering its task needs \
             the grant --volume {name}"
        ))
    }
}
