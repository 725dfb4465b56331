//! Keeps the engine from creating an empty volume in place of one that has vanished.

use super::client::{EngineClient, status_of};
use crate::executor::ExecutorError;

pub(super) async fn require_volumes(client: &EngineClient, names: &[String]) -> Result<(), ExecutorError> {
    for name in names {
        let engine = client.engine().await?;
        engine.docker().inspect_volume(name).await.map_err(|error| match status_of(&error) {
            Some(404) => ExecutorError::Rejected(format!(
                "volume {name} no longer exists on this node: restore it with `swarm volume import`, \
                 or start empty with `swarm volume forget {name}`"
            )),
            _ => client.classify_error(&engine, error),
        })?;
    }
    Ok(())
}
