//! Stops a sidecar without failing the requests for its ports, also if no other task could take
//! them.

#![expect(clippy::disallowed_methods, reason = "these files are the kernel's")]

use super::{ContainerId, ExecutorError, ExecutorFuture};
use std::{collections::BTreeSet, fs, path::PathBuf, time::Duration};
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

/// Returns directories of `/proc`, and none for an engine on another host. It skips a process that
/// ends during the search.
fn list_processes(container: &ContainerId) -> Vec<PathBuf> {
    let all = fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.path());
    all.filter(|process| {
        fs::read_to_string(process.join("cgroup"))
            .is_ok_and(|groups| groups.contains(container.as_str()))
    })
    .collect()
}

fn list_socket_inodes(processes: &[PathBuf]) -> BTreeSet<u64> {
    let descriptors =
        processes.iter().flat_map(|process| fs::read_dir(process.join("fd"))).flatten().flatten();
    let targets = descriptors.flat_map(|descriptor| fs::read_link(descriptor.path()));
    targets
        .filter_map(|target| {
            target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
        })
        .collect()
}
