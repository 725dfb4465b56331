//! Stops a sidecar without failing the requests for its ports, also if no other task could take
//! them.

use super::{
    ContainerId, ExecutorError, ExecutorFuture,
    sockets::{list_processes, list_socket_inodes},
};
use std::time::Duration;
use swarm_dataplane::{Error, PortHold};
use swarm_host::blocking::run_blocking;
use tokio::time::{Instant, sleep};

/// New connections wait meanwhile, and an idle connection looks like a request.
const OPEN_CONNECTIONS_WAIT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A failure of the hold does not prevent the `stop`. A dropped future leaves a hold that expires.
pub(super) async fn stop_with_held_ports(
    container: &ContainerId,
    stop: ExecutorFuture<'_, ()>,
) -> Result<(), ExecutorError> {
    let warn = |error: &Error| {
        tracing::warn!(
            ?container,
            error = swarm_types::error_chain::chain(error),
            "could not hold the connections to a sidecar"
        )
    };

    let Ok(Some(hold)) = drain_ports(container.clone()).await.inspect_err(warn) else {
        return stop.await;
    };

    let stopped = stop.await;
    run_blocking(move || hold.admit_successor()).await.unwrap_or_else(|error| warn(&error));
    stopped
}

async fn drain_ports(container: ContainerId) -> Result<Option<PortHold>, Error> {
    let begin = move || {
        let processes = list_processes(&container);
        PortHold::begin(&processes, &list_socket_inodes(&processes))
    };
    let Some(hold) = run_blocking(begin).await? else { return Ok(None) };

    let deadline = Instant::now() + OPEN_CONNECTIONS_WAIT;
    loop {
        let polled = hold.clone();
        if Instant::now() >= deadline
            || !run_blocking(move || polled.has_open_connections()).await?
        {
            return Ok(Some(hold));
        }
        sleep(POLL_INTERVAL).await;
    }
}
