//! Puts the container of a sidecar into the namespaces of its primary.

use super::resolv_conf;
use crate::executor::{
    ContainerConfig, ExecutorError, container_config::PrimaryContainer,
    docker::container_state::task_of,
};
use std::path::Path;
use swarm_engine::models::{
    ContainerCreateBody, ContainerInspectResponse, Mount, MountType, MountVolumeOptions,
};
use swarm_network::RESOLV_CONF;
use swarm_types::sidecar::VolumeAccess;

/// Also adds the mounts that the primary's template does not name: its anonymous volumes, and its
/// generated file in `resolver_dir`.
pub(in crate::executor::docker) fn join_primary(
    body: &mut ContainerCreateBody,
    config: &ContainerConfig,
    PrimaryContainer { task_id, name, sharing, .. }: &PrimaryContainer,
    inspected: Option<ContainerInspectResponse>,
    resolver_dir: &Path,
) -> Result<(), ExecutorError> {
    let Some(ContainerInspectResponse { id: Some(id), mounts, .. }) =
        inspected.filter(|container| task_of(container) == Some(*task_id))
    else {
        return Err(ExecutorError::Transient {
            what: format!("waiting for the container {name}"),
            source: None,
        });
    };

    let host = body.host_config.get_or_insert_default();
    let mode = format!("container:{id}");
    if sharing.pid {
        host.pid_mode = Some(mode.clone());
    }
    if sharing.ipc {
        host.ipc_mode = Some(mode.clone());
    }
    host.network_mode = Some(mode);

    for point in mounts.into_iter().flatten() {
        let Some(target) = point.destination.filter(|target| !config.mounts_at(target)) else {
            continue;
        };
        let source = Path::new(point.source.as_deref().unwrap_or_default());
        let volume = point.name.filter(|name| !name.is_empty());

        let own_mounts = host.mounts.get_or_insert_default();
        let mount = match (volume, sharing.volumes) {
            (Some(volume), Some(access)) => Mount {
                typ: Some(MountType::VOLUME),
                source: Some(volume),
                target: Some(target),
                read_only: Some(access == VolumeAccess::ReadOnly || point.rw != Some(true)),
                volume_options: Some(MountVolumeOptions {
                    no_copy: Some(true),
                    ..MountVolumeOptions::default()
                }),
                ..Mount::default()
            },
            _ if target == RESOLV_CONF && source.starts_with(resolver_dir) => resolv_conf(source),
            _ => continue,
        };
        own_mounts.push(mount);
    }
    Ok(())
}
