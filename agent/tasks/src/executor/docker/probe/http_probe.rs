//! Sends the request of an HTTP probe.
//!
//! The agent is root, and a deployer chooses the port and the path. So the socket belongs to the
//! network namespace of the task, and connects only to the task's own addresses. The agent resolves
//! no name, follows no redirect, and uses nothing of the response but its status.

use crate::executor::{ContainerId, ProbedTask, process_exit::confirm_process};
use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
    time::Duration,
};
use swarm_dataplane::Netns;
use swarm_host::blocking::run_blocking;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy, sink},
    net::{TcpSocket, TcpStream},
    time::timeout,
};

/// An unread response would end with a RST, which a server logs. The agent reads this much of it,
/// for this long.
const DRAINED_BYTES_MAX: u64 = 64 << 10;
const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);

pub(super) struct HttpProbe {
    container: ContainerId,
    pid: i64,
    /// A server may listen only on the address of its host name. The last one that has accepted a
    /// connection comes first.
    addresses: Vec<SocketAddr>,
    head: String,
}

impl HttpProbe {
    pub(super) fn new(task: &ProbedTask, port: u16, path: &str) -> Self {
        let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let addresses = std::iter::once(loopback).chain(task.addresses.iter().copied());

        Self {
            container: task.container.clone(),
            pid: task.pid,
            addresses: addresses.map(|address| SocketAddr::new(address, port)).collect(),
            head: format!(
                "GET {path} HTTP/1.1\r\nHost: localhost:{port}\r\nConnection: close\r\n\r\n"
            ),
        }
    }

    /// Returns whether the task passes. A task that does not listen fails.
    pub(super) async fn request(&mut self) -> io::Result<bool> {
        let Some(mut stream) = self.connect().await? else { return Ok(false) };
        stream.write_all(self.head.as_bytes()).await?;

        let mut start = [0_u8; "HTTP/1.1 200".len()];
        stream.read_exact(&mut start).await?;

        // The status has decided, however the response ends.
        let mut rest = stream.take(DRAINED_BYTES_MAX);
        drop(timeout(DRAIN_TIMEOUT, copy(&mut rest, &mut sink())).await);
        Ok(start.starts_with(b"HTTP/1.1 2") || start.starts_with(b"HTTP/1.0 2"))
    }

    async fn connect(&mut self) -> io::Result<Option<TcpStream>> {
        for (index, address) in self.addresses.clone().into_iter().enumerate() {
            let container = self.container.clone();
            let pid = self.pid;
            let socket = run_blocking(move || open_socket(&container, pid, address)).await?;

            match socket.connect(address).await {
                Ok(stream) => {
                    self.addresses.swap(0, index);
                    return Ok(Some(stream));
                }
                Err(error) => tracing::trace!(%error, %address, "a probe could not connect"),
            }
        }
        Ok(None)
    }
}

/// Opens the namespace each time, because an open one would outlive the container.
fn open_socket(container: &ContainerId, pid: i64, peer: SocketAddr) -> io::Result<TcpSocket> {
    let path = format!("/proc/{pid}/ns/net");
    let namespace = Netns::open(Path::new(&path)).map_err(io::Error::other)?;
    confirm_process(container.as_str(), pid)?;

    let opened = namespace
        .enter(|| Ok(if peer.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }));
    opened.map_err(io::Error::other)?
}
