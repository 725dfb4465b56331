//! Parses the labels of a sidecar: a service that runs one task in the network namespace of each
//! task of another service, its *primary*.

use crate::{Labels, access::stack_of};

/// Names the primary.
pub const SIDECAR_LABEL: &str = "swarm.sidecar-of";
/// Gives the sidecar the volumes and the bind mounts of its primary.
pub const SIDECAR_VOLUMES_LABEL: &str = "swarm.sidecar.volumes";
/// Lists the namespaces that the sidecar joins besides the network.
pub const SIDECAR_NAMESPACES_LABEL: &str = "swarm.sidecar.namespaces";

/// What a sidecar shares with its primary besides the network.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SidecarSharing {
    pub volumes: Option<VolumeAccess>,
    pub pid: bool,
    pub ipc: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeAccess {
    ReadOnly,
    /// A mount that is read-only in the primary stays so.
    ReadWrite,
}

impl SidecarSharing {
    #[must_use]
    pub fn of(labels: &Labels) -> Self {
        let joins = |name| {
            labels
                .get(SIDECAR_NAMESPACES_LABEL)
                .is_some_and(|value| are_namespaces(value) && value.contains(name))
        };
        Self {
            volumes: labels.get(SIDECAR_VOLUMES_LABEL).and_then(|value| parse_volumes(value)),
            pid: joins("pid"),
            ipc: joins("ipc"),
        }
    }
}

#[must_use]
pub fn is_sidecar(labels: &Labels) -> bool {
    labels.contains_key(SIDECAR_LABEL)
}

/// Returns the full name of the primary. In a stack the label may omit the stack's prefix.
#[must_use]
pub fn primary_name(labels: &Labels) -> Option<String> {
    let name = labels.get(SIDECAR_LABEL)?;
    let prefix = stack_of(labels)
        .map(|stack| format!("{stack}_"))
        .filter(|prefix| !name.starts_with(prefix));
    Some(prefix.unwrap_or_default() + name)
}

pub(super) fn parse_volumes(value: &str) -> Option<VolumeAccess> {
    match value {
        "rw" => Some(VolumeAccess::ReadWrite),
        "ro" => Some(VolumeAccess::ReadOnly),
        _ => None,
    }
}

pub(super) fn are_namespaces(value: &str) -> bool {
    value.split(',').all(|name| name == "pid" || name == "ipc")
}
