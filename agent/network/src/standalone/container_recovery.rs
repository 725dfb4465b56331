//! Completes the restart policies of standalone containers. dockerd gives up on a container whose
//! start fails, for example because dockerd booted before the agent.

use std::{collections::BTreeSet, time::Duration};
use swarm_host::engine_error::ExecutorFuture;
use swarm_types::error_chain::chain;
use tokio::{sync::watch, time::sleep};

const RECOVER_INTERVAL: Duration = Duration::from_secs(30);
/// Applies while dockerd does not respond.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// Operations on the containers that are not tasks.
pub trait StandaloneContainers: Send + Sync + 'static {
    /// Succeeds if dockerd serves its API. It stops serving before it stops its containers, and
    /// resumes after it has restarted them.
    fn ping(&self) -> ExecutorFuture<'_, ()>;

    /// Restarts each container with a restart policy that failed to start for lack of the agent,
    /// mounts a stale socket of the agent, or has one of the `released` endpoints. Fails only if
    /// dockerd does not respond.
    fn recover<'a>(&'a self, released: &'a BTreeSet<String>) -> ExecutorFuture<'a, ()>;
}

/// Runs until the channel closes. Each notification triggers a pass.
pub(crate) async fn recover_containers(
    containers: &dyn StandaloneContainers,
    mut released_rx: watch::Receiver<BTreeSet<String>>,
) {
    loop {
        let released = released_rx.borrow_and_update().clone();
        let pause = match containers.recover(&released).await {
            Ok(()) => RECOVER_INTERVAL,
            Err(error) => {
                tracing::debug!(
                    error = %chain(&error),
                    "could not check the standalone containers"
                );
                RETRY_AFTER
            }
        };

        tokio::select! {
            changed = released_rx.changed() => if changed.is_err() { return },
            () = sleep(pause) => {}
        }
    }
}
