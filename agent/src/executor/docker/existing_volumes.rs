//! Keeps a task from starting on a volume that has vanished or is outdated.

use super::client::{EngineClient, status_of};
use crate::{blocking::run_blocking, executor::ExecutorError};
use std::{collections::BTreeMap, path::Path};
use swarm_types::Timestamp;

pub(super) async fn require_volumes(client: &EngineClient, volumes: &BTreeMap<String, Timestamp>) -> Result<(), ExecutorError> {
    for (name, recorded_at) in volumes {
        let engine = client.engine().await?;
        let volume = engine.docker().inspect_volume(name).await.map_err(|error| match status_of(&error) {
            Some(404) => ExecutorError::Rejected(format!(
                "volume {name} no longer exists on this node: restore it with `swarm volume import`, \
                 or start empty with `swarm volume forget {name}`"
            )),
            _ => client.classify_error(&engine, error),
        })?;
        if volume.driver != "local" {
            continue;
        }
        let attempt = run_blocking(move || swarm_volumes::last_sent_attempt(Path::new(&volume.mountpoint))).await;
        let attempt =
            attempt.map_err(|error| ExecutorError::Rejected(format!("could not read the last move of volume {name}: {error}")))?;
        // An attempt is the start of its move in milliseconds.
        if attempt.is_some_and(|attempt| u128::from(attempt) > recorded_at.since(Timestamp::default()).as_millis()) {
            return Err(ExecutorError::Rejected(format!(
                "volume {name} was moved from this node after the backup of the swarm: \
                 name the node with the current data in `swarm volume adopt {name} NODE`"
            )));
        }
    }
    Ok(())
}
