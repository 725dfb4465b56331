//! Rejects the specs and updates with which two versions of a service cannot run side by side.

use crate::revisions::canonical_spec;
use swarm_state::Service;
use swarm_types::{Mount, MountType, PublishMode, ServiceSpec, canary::CanaryPolicy};

/// A volume of the local driver with one of these types is shared by all nodes.
const NETWORK_FILE_SYSTEMS: [&str; 5] = ["nfs", "nfs4", "cifs", "smb3", "ceph"];

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CanaryError {
    #[error("a canary needs a replicated service: remove the label swarm.canary")]
    Mode,
    #[error(
        "a canary cannot run beside the writable local mount {0}: it would start empty, or be a second writer; remove the label swarm.canary"
    )]
    LocalMount(String),
    #[error("a canary cannot run beside a port in host mode: publish it in ingress mode, or remove the label swarm.canary")]
    HostPort,
    #[error(
        "a canary cannot change the published ports or leave a network, because the old tasks need them; deploy this change with swarm.canary=0"
    )]
    Endpoint,
    #[error("a canary would keep starting tasks of a spec that only an admin may deploy; deploy this change with swarm.canary=0")]
    Privileged,
    #[error("service {0} has no canary")]
    Absent(String),
    #[error("cannot promote the canary: {running} of its {desired} tasks run steadily")]
    NotRunning { running: u64, desired: u64 },
}

/// Accepts every spec without the label.
pub fn check_canary_spec(spec: &ServiceSpec) -> Result<(), CanaryError> {
    if CanaryPolicy::of(spec).count == 0 {
        return Ok(());
    }
    if spec.mode.replicated.is_none() {
        return Err(CanaryError::Mode);
    }
    if spec.endpoint_spec.iter().flat_map(|endpoint| &endpoint.ports).any(|port| port.publish_mode == PublishMode::Host) {
        return Err(CanaryError::HostPort);
    }
    let mut mounts = spec.task_template.container_spec.iter().flat_map(|container| &container.mounts);
    mounts.find(|mount| is_local_storage(mount)).map_or(Ok(()), |mount| Err(CanaryError::LocalMount(mount.target.clone())))
}

/// An anonymous volume belongs to one task.
fn is_local_storage(mount: &Mount) -> bool {
    let is_shared = mount.volume_options.iter().flat_map(|options| &options.driver_config).any(|driver| {
        !["", "local"].contains(&driver.name.as_str())
            || driver.options.get("type").is_some_and(|kind| NETWORK_FILE_SYSTEMS.contains(&kind.as_str()))
    });
    matches!(mount.kind, MountType::Bind | MountType::Volume) && !mount.read_only && !mount.source.is_empty() && !is_shared
}

/// Checks a service after an update. Its ports and VIPs follow the current spec, and lead to the tasks of both versions.
pub fn check_canary_update(service: &Service) -> Result<(), CanaryError> {
    let Some(stable) = service.stable() else { return Ok(()) };
    let [old, new] = [stable, &service.current].map(|stored| canonical_spec(&stored.spec));
    let keeps_networks = old.task_template.networks.iter().all(|old| new.task_template.networks.iter().any(|new| new.target == old.target));
    if keeps_networks && old.endpoint_spec == new.endpoint_spec { Ok(()) } else { Err(CanaryError::Endpoint) }
}
