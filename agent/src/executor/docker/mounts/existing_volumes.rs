//! Keeps a task from starting on a volume that is missing, unfilled or outdated.

use crate::{
    blocking::run_blocking,
    executor::{
        ExecutorError,
        docker::client::{EngineClient, status_of},
    },
};
use std::{collections::BTreeMap, path::Path};
use swarm_types::Timestamp;
use swarm_volumes::{VolumeError, last_sent_attempt, unfinished_import};

pub(crate) async fn require_volumes(client: &EngineClient, volumes: &BTreeMap<String, Timestamp>) -> Result<(), ExecutorError> {
    for (name, recorded_at) in volumes {
        let engine = client.engine().await?;
        let volume = engine.docker().inspect_volume(name).await.map_err(|error| match status_of(&error) {
            Some(404) => ExecutorError::Rejected(format!(
                "volume {name} no longer exists on this node: restore it with `swarm volume import`, \
                 or start empty with `swarm volume forget {name}`"
            )),
            _ => client.classify_error(&engine, error),
        })?;
        if volume.driver == "local" {
            let recorded_at = *recorded_at;
            let found = run_blocking(move || find_obstacle(&volume.name, Path::new(&volume.mountpoint), recorded_at)).await;
            if let Some(reason) = found.unwrap_or_else(|error| Some(format!("could not check volume {name}: {error}"))) {
                return Err(ExecutorError::Rejected(reason));
            }
        }
    }
    Ok(())
}

fn find_obstacle(name: &str, mountpoint: &Path, recorded_at: Timestamp) -> Result<Option<String>, VolumeError> {
    if let Some(staging) = unfinished_import(name, mountpoint)? {
        return Ok(Some(format!("volume {name} has an unfinished import: wait for it, repeat it, or remove volume {staging}")));
    }
    // An attempt is the start of its move in milliseconds.
    let is_unknown = |attempt| u128::from(attempt) > recorded_at.since(Timestamp::default()).as_millis();
    Ok(last_sent_attempt(mountpoint)?.is_some_and(is_unknown).then(|| {
        format!(
            "volume {name} was moved from this node after the backup of the swarm: \
             name the node with the current data in `swarm volume adopt {name} NODE`"
        )
    }))
}
