//! Reads the sockets of a container from `/proc`. It opens no connection, and asks no engine.

#![expect(clippy::disallowed_methods, reason = "these files are the kernel's")]

use super::{ContainerId, ListeningSockets, WatchedProcess, process_exit::confirm_process};
use futures_util::{StreamExt as _, stream, stream::BoxStream};
use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};
use swarm_dataplane::{Protocol, count_tcp_sockets, list_listeners};
use swarm_host::blocking::run_blocking;
use tokio::time::{Instant, sleep};

/// A program that does not listen within this time is no server, unless its spec says so. One
/// that listens for this long is a server.
const SURVEY_TIME: Duration = Duration::from_secs(600);
/// The count misses a listener that opens while a connection closes, so the table is also read
/// after this many pauses.
const PAUSES_PER_READ: u32 = 20;

/// Implements [`super::Executor::watch_listeners`].
pub(super) fn watch_listeners(process: WatchedProcess) -> BoxStream<'static, ListeningSockets> {
    let watch = SocketWatch { process, started_at: Instant::now(), count: None };

    let reads = stream::unfold(watch, async |mut watch| match watch.read_next().await {
        Ok(sockets) => Some((sockets?, watch)),
        // The process has ended, or the engine runs on another host.
        Err(error) => {
            tracing::debug!(%error, pid = watch.process.pid, "cannot read the sockets of a task");
            None
        }
    });
    reads.boxed()
}

struct SocketWatch {
    process: WatchedProcess,
    started_at: Instant,
    /// The number of sockets before the last read.
    count: Option<u64>,
}

impl SocketWatch {
    /// Waits until the table may have changed. Returns `None` at the end of the survey.
    async fn read_next(&mut self) -> io::Result<Option<ListeningSockets>> {
        let directory = PathBuf::from(format!("/proc/{}", self.process.pid));

        let earlier = self.count;
        for _ in 0..PAUSES_PER_READ {
            if !self.process.is_awaited && self.started_at.elapsed() > SURVEY_TIME {
                return Ok(None);
            }
            if earlier.is_some() {
                sleep(self.pause()).await;
            }

            self.count = Some(count_tcp_sockets(&directory)?);
            if self.count != earlier {
                break;
            }
        }

        let process = self.process.clone();
        run_blocking(move || read_listeners(&process, &directory)).await.map(Some)
    }

    /// An update loses the pause for each task that it awaits.
    fn pause(&self) -> Duration {
        let elapsed = self.started_at.elapsed();
        if self.process.is_awaited {
            (elapsed / 100).clamp(Duration::from_millis(10), Duration::from_secs(1))
        } else {
            (elapsed / 4).clamp(Duration::from_millis(250), Duration::from_secs(30))
        }
    }
}

fn read_listeners(process: &WatchedProcess, directory: &Path) -> io::Result<ListeningSockets> {
    let mut listeners = list_listeners(directory, Protocol::Tcp)?;
    let is_on_host =
        fs::read_link(directory.join("ns/net"))? == fs::read_link("/proc/self/ns/net")?;
    confirm_process(process.container.as_str(), process.pid)?;

    if is_on_host || !process.counts_neighbours {
        let own = list_socket_inodes(&list_processes(&process.container));
        listeners.retain(|listener| own.contains(&listener.inode));
    }
    Ok(listeners.into_iter().map(|listener| listener.address).collect())
}

/// Returns directories of `/proc`, and none for an engine on another host. It skips a process that
/// ends during the search.
pub(super) fn list_processes(container: &ContainerId) -> Vec<PathBuf> {
    let all = fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.path());
    all.filter(|process| {
        fs::read_to_string(process.join("cgroup"))
            .is_ok_and(|groups| groups.contains(container.as_str()))
    })
    .collect()
}

pub(super) fn list_socket_inodes(processes: &[PathBuf]) -> BTreeSet<u64> {
    let descriptors =
        processes.iter().flat_map(|process| fs::read_dir(process.join("fd"))).flatten().flatten();
    let targets = descriptors.flat_map(|descriptor| fs::read_link(descriptor.path()));
    targets
        .filter_map(|target| {
            target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
        })
        .collect()
}
