//! Gives the files that the agent mounts the owners that their container should see.

use crate::executor::{ContainerConfig, ExecutorError, TaskFile};
use swarm_engine::Engine;
use swarm_engine_settings::IdMapping;
use swarm_types::error_chain::chain;

/// Returns the user namespace of a task's container.
pub(in crate::executor::docker) async fn observe_task_ids(
    engine: &Engine,
    config: &ContainerConfig,
) -> Result<IdMapping, ExecutorError> {
    // The only mode is `host`, which leaves the namespace of the engine.
    if config.host_settings.userns.is_some() {
        return Ok(IdMapping::default());
    }

    engine.id_mapping().await?.map_err(|error| ExecutorError::Rejected(chain(&error)))
}

/// Returns the secrets and configs of a task with the ids of the host.
pub(in crate::executor::docker) async fn files_with_host_owners(
    engine: &Engine,
    config: &ContainerConfig,
) -> Result<Vec<TaskFile>, ExecutorError> {
    let ids = observe_task_ids(engine, config).await?;

    let mut files = config.files.clone();
    for file in &mut files {
        (file.uid, file.gid) = ids
            .to_host_owner(file.uid, file.gid)
            .map_err(|error| ExecutorError::Rejected(format!("{}: {error}", file.target)))?;
    }
    Ok(files)
}
