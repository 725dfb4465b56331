//! Lists the paths of the host that the running containers can write to.

use super::container_state::is_task;
use std::path::PathBuf;
use swarm_engine::{ContainerListing, Engine, EngineError};

#[derive(Default)]
pub(crate) struct WritableMount {
    /// The name of the container.
    pub(crate) container: String,
    pub(crate) is_of_task: bool,
    /// The name of a volume, or the path of a bind without a final slash.
    pub(crate) name: String,
    /// The path that the engine has mounted. For a volume that is its directory.
    pub(crate) source: PathBuf,
    /// Set for a bind of a container that is no task. The operator may have moved its source since.
    pub(crate) inside: Option<MountInContainer>,
}

pub(crate) struct MountInContainer {
    pub(crate) container_id: String,
    pub(crate) pid: i64,
    pub(crate) target: PathBuf,
}

pub(crate) async fn list_writable_mounts(
    engine: &Engine,
) -> Result<Vec<WritableMount>, EngineError> {
    let containers = engine.list_containers(ContainerListing::Running, &[]).await?;

    let mut writable = Vec::new();
    for container in &containers {
        // A legacy link adds a name such as `/web/db`.
        let mut names = container.names.iter().flatten().map(|name| name.trim_start_matches('/'));
        let own_name = names.find(|name| !name.contains('/')).or(container.id.as_deref());

        for mount in container.mounts.iter().flatten() {
            // A tmpfs has no source.
            let source = mount.source.as_deref().unwrap_or_default();
            if mount.rw != Some(true) || !source.starts_with('/') {
                continue;
            }

            let volume = mount.name.as_deref().filter(|name| !name.is_empty());
            let inside = if volume.is_none() && !is_task(container) {
                let id = container.id.as_deref().unwrap_or_default();
                locate_mount(engine, id, mount.destination.as_deref().unwrap_or_default()).await?
            } else {
                None
            };

            writable.push(WritableMount {
                container: own_name.unwrap_or_default().to_owned(),
                is_of_task: is_task(container),
                name: volume.unwrap_or(source.trim_end_matches('/')).to_owned(),
                source: source.into(),
                inside,
            });
        }
    }
    Ok(writable)
}

/// Returns `None` if the container was removed meanwhile.
async fn locate_mount(
    engine: &Engine,
    container_id: &str,
    target: &str,
) -> Result<Option<MountInContainer>, EngineError> {
    let inspected = engine.inspect_container(container_id).json().optional().await?;
    let pid = inspected.and_then(|container| container["State"]["Pid"].as_i64());

    Ok(pid.map(|pid| MountInContainer {
        container_id: container_id.to_owned(),
        pid,
        target: target.into(),
    }))
}
