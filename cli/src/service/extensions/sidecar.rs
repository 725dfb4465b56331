//! The flags of a sidecar, and its part of `inspect --pretty`.

use super::label::merge_label;
use swarm_types::{
    Labels, Service,
    sidecar::{
        SIDECAR_LABEL, SIDECAR_NAMESPACES_LABEL, SIDECAR_VOLUMES_LABEL, SidecarSharing,
        VolumeAccess, primary_name,
    },
};

#[derive(clap::Args, Debug, Clone, Default, PartialEq)]
pub(super) struct SidecarFlags {
    /// Run one task in the network namespace of each task of this service (fixed at creation)
    #[arg(long, value_name = "string")]
    sidecar_of: Option<String>,
    /// Mount the volumes of that service ("rw"|"ro"|"")
    #[arg(long, value_name = "string")]
    sidecar_volumes: Option<String>,
    /// Join more namespaces of that service ("pid"|"ipc"|"pid,ipc"|"")
    #[arg(long, value_name = "string")]
    sidecar_namespaces: Option<String>,
}

impl SidecarFlags {
    pub(super) fn merge(&self, labels: &mut Labels) {
        merge_label(labels, SIDECAR_LABEL, self.sidecar_of.as_deref());
        merge_label(labels, SIDECAR_VOLUMES_LABEL, self.sidecar_volumes.as_deref());
        merge_label(labels, SIDECAR_NAMESPACES_LABEL, self.sidecar_namespaces.as_deref());
    }
}

pub(super) fn describe(service: &Service) -> Option<String> {
    let primary = primary_name(&service.spec.labels)?;

    let SidecarSharing { volumes, pid, ipc } = SidecarSharing::of(&service.spec.labels);
    let volumes = volumes.map(|access| {
        if access == VolumeAccess::ReadOnly { "volumes (read-only)" } else { "volumes" }
    });
    let shared = Vec::from_iter(
        [Some("network"), pid.then_some("pid"), ipc.then_some("ipc"), volumes]
            .into_iter()
            .flatten(),
    );

    Some(format!("Sidecar:\n Primary:\t{primary}\n Shares:\t{}\n", shared.join(", ")))
}
