//! Parses the labels of a sidecar: a service that runs one task in the network namespace of each task of another service, its *primary*.

use super::Label;
use crate::{Labels, Release, access::stack_of, validate::check_service_name};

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
        super::Extensions::parse(labels).0.sidecar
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
    let prefix = stack_of(labels).map(|stack| format!("{stack}_")).filter(|prefix| !name.starts_with(prefix));
    Some(prefix.unwrap_or_default() + name)
}

pub(super) const PRIMARY: Label = Label {
    name: SIDECAR_LABEL,
    since: Release::FIRST,
    expected: "the name of a service",
    parse: |_, value| check_service_name(value).ok(),
};

pub(super) const VOLUMES: Label = Label {
    name: SIDECAR_VOLUMES_LABEL,
    since: Release::FIRST,
    expected: "rw or ro",
    parse: |extensions, value| {
        extensions.sidecar.volumes = Some(match value {
            "rw" => VolumeAccess::ReadWrite,
            "ro" => VolumeAccess::ReadOnly,
            _ => return None,
        });
        Some(())
    },
};

pub(super) const NAMESPACES: Label = Label {
    name: SIDECAR_NAMESPACES_LABEL,
    since: Release::FIRST,
    expected: "pid, ipc or pid,ipc",
    parse: |extensions, value| {
        value.split(',').all(|name| name == "pid" || name == "ipc").then(|| {
            extensions.sidecar.pid = value.contains("pid");
            extensions.sidecar.ipc = value.contains("ipc");
        })
    },
};
