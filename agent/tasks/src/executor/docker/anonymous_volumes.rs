//! Asks the engine which anonymous volumes a container will get, and whether they may end with it.

use crate::executor::{ContainerConfig, ContainerId, CopyObservation, ExecutorError, LocalData};
use std::path::Path;
use swarm_engine::{Engine, models::ImageConfig};
use swarm_types::volumes::is_generated_name;

/// Returns the `VOLUME` paths of the image, except those that a sidecar gets from its primary.
pub(super) async fn observe_image_volumes(
    engine: &Engine,
    config: &ContainerConfig,
    image: &ImageConfig,
) -> Result<Vec<String>, ExecutorError> {
    let mut targets = image.volumes.clone().unwrap_or_default();

    if let Some(primary) = &config.primary
        && primary.sharing.volumes.is_some()
        && !targets.is_empty()
    {
        let Some(inspected) = engine.inspect_container(&primary.name).optional().await? else {
            let what = format!("waiting for the container {}", primary.name);
            return Err(ExecutorError::Transient { what, source: None });
        };

        let volumes = inspected.mounts.into_iter().flatten().filter(|mount| mount.name.is_some());
        for shared in volumes.filter_map(|mount| mount.destination) {
            targets.retain(|target| Path::new(target) != Path::new(&shared));
        }
    }

    Ok(targets)
}

/// A container that the engine cannot inspect must stay removable. Its volumes then stay.
pub(super) async fn may_remove_volumes(
    engine: &Engine,
    data: &dyn LocalData,
    id: &ContainerId,
) -> bool {
    match has_recorded_volume(engine, data, id).await {
        Ok(is_recorded) => !is_recorded,
        Err(error) => {
            tracing::warn!(
                container = ?id,
                error = %swarm_types::error_chain::chain(&error),
                "the anonymous volumes of a container stay, because their use is unknown"
            );
            false
        }
    }
}

/// Whether a slot has taken over a volume that the engine would remove with this container.
///
/// The claim tells that before the volume has its marker. The marker still tells it after
/// `stack rm` and after `swarm leave`.
async fn has_recorded_volume(
    engine: &Engine,
    data: &dyn LocalData,
    id: &ContainerId,
) -> Result<bool, ExecutorError> {
    let inspected = engine.inspect_container(id.as_str()).json().optional().await?;
    let inspected = inspected.unwrap_or_default();
    let Some(mounts) = inspected["Mounts"].as_array() else { return Ok(false) };

    for mount in mounts {
        let name = mount["Name"].as_str().unwrap_or_default();
        if !is_generated_name(name) {
            continue;
        }

        let is_claimed =
            data.protected_volumes().borrow().as_ref().is_some_and(|claims| claims.protects(name));
        if is_claimed {
            return Ok(true);
        }

        if let CopyObservation::Volume(directory) = data.observe_copy(name).await?
            && directory.marker.is_some()
        {
            return Ok(true);
        }
    }

    Ok(false)
}
