//! Removes the task containers that this agent created under another node id, for example before
//! its state directory was deleted.
//!
//! No manager can stop them, and their replacements may use the same volumes.

use super::watcher::ENGINE_BACKOFF;
use crate::executor::{Executor, ExecutorError, stop_and_remove_all};
use std::sync::Arc;
use swarm_types::{NodeId, error_chain::chain};
use tokio::sync::watch;

/// Retries until no such container exists. Sets `stopped_tx` as soon as none runs, so that a
/// failing removal blocks no task.
pub(super) async fn remove_former_containers(
    executor: Arc<dyn Executor>,
    node_id: NodeId,
    mut engine_connections_rx: watch::Receiver<u64>,
    stopped_tx: watch::Sender<bool>,
) {
    let mut backoff = ENGINE_BACKOFF;
    loop {
        match remove_listed(&*executor, node_id, &stopped_tx).await {
            Ok(0) => return,
            Ok(_) => continue,
            // The watcher reports an unreachable engine.
            Err(ExecutorError::Unreachable { .. }) => {}
            Err(error) => {
                tracing::warn!(
                    error = %chain(&error),
                    "could not remove the tasks of a former node of this host; retrying"
                )
            }
        }

        // Both are cancel-safe.
        tokio::select! {
            Ok(()) = engine_connections_rx.changed() => {}
            () = tokio::time::sleep(backoff.next_seeded_delay(0)) => {}
        }
    }
}

/// Returns the number of removed containers.
async fn remove_listed(
    executor: &dyn Executor,
    node_id: NodeId,
    stopped_tx: &watch::Sender<bool>,
) -> Result<usize, ExecutorError> {
    let containers = executor.list_former_containers(Some(node_id)).await?;
    match containers.iter().filter(|container| container.running).count() {
        0 => drop(stopped_tx.send_replace(true)),
        count => tracing::warn!(
            count,
            "stopping the tasks of a former node of this host; new tasks wait for them"
        ),
    }

    stop_and_remove_all(executor, &containers).await?;
    Ok(containers.len())
}
