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

/// Implements [`super::Executor::watch_listeners`]. `sees_engine` says that the processes of the engine
/// are visible, so that a missing one has ended.
pub(super) fn watch_listeners(
    process: WatchedProcess,
    sees_engine: bool,
) -> BoxStream<'static, ListeningSockets> {
    let watch = SocketWatch { process, started_at: Instant::now(), count: None };

    let reads = stream::unfold(Some(watch), move |watch| async move {
        // An ended process opens no port.
        let Some(mut watch) = watch else { return std::future::pending().await };

        match watch.read_next().await {
            Ok(sockets) => Some((sockets?, Some(watch))),
            // A busy engine lists its container as running for seconds, and it must not seem ready.
            Err(_) if sees_engine && watch.process.is_awaited && has_ended(watch.process.pid) => {
                Some((ListeningSockets::new(), None))
            }
            Err(error) => {
                let pid = watch.process.pid;
                tracing::debug!(%error, pid, "cannot read the sockets of a task");
                None
            }
        }
    });
    reads.boxed()
}

/// A process loses its namespaces before its parent has collected it.
fn has_ended(pid: i64) -> bool {
    fs::read_link(format!("/proc/{pid}/ns/net"))
        .is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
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

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::TaskId;

    #[tokio::test]
    async fn an_ended_process_listens_on_no_port_unless_its_engine_is_out_of_sight() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        child.wait().unwrap();
        let process = WatchedProcess {
            task: TaskId::from_random([1; 16]),
            container: ContainerId::new("web"),
            pid: child.id().into(),
            counts_neighbours: true,
            is_awaited: true,
        };

        for (sees_engine, expected) in [(true, Some(ListeningSockets::new())), (false, None)] {
            let mut reads = watch_listeners(process.clone(), sees_engine);

            assert_eq!(reads.next().await, expected, "{sees_engine}");
        }
    }
}
