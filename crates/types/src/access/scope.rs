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
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountScope {
    /// The leader runs release 0.2.0, which does not say for which client it asks.
    #[default]
    Unstated,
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
