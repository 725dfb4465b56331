//! Puts the container of a sidecar into the namespaces of its primary.

use super::resolv_conf;
use crate::{
    executor::{
        ContainerConfig, ExecutorError, container_config::PrimaryContainer,
        docker::container_state::task_of,
    },
    network::RESOLV_CONF,
};
use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, Mount, MountType, MountVolumeOptions,
};
use std::path::Path;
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
        inspected.filter(|it| task_of(it) == Some(*task_id))
    else {
        return Err(ExecutorError::Transient {
            what: format!("waiting for the container {name}"),
            source: None,
        });
    };
    let host = body.host_config.get_or_insert_default();
    for (mode, is_shared) in [
        (&mut host.network_mode, true),
        (&mut host.pid_mode, sharing.pid),
        (&mut host.ipc_mode, sharing.ipc),
    ] {
        if is_shared {
            *mode = Some(format!("container:{id}"));
        }
    }
    for point in mounts.into_iter().flatten() {
        let Some(target) = point.destination.filter(|target| !config.mounts_at(target)) else {
            continue;
        };
        let source = Path::new(point.source.as_deref().unwrap_or_default());
        host.mounts.get_or_insert_default().push(
            match point.name.filter(|name| !name.is_empty()).zip(sharing.volumes) {
                Some((volume, access)) => Mount {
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
                None if target == RESOLV_CONF && source.starts_with(resolver_dir) => {
                    resolv_conf(source)
                }
                None => continue,
            },
        );
    }
    Ok(())
}
