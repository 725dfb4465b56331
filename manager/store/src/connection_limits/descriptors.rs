//! Shares the file descriptors of the process among the connections of all its ports.

use nix::sys::resource::{Resource, getrlimit};
use std::{net::SocketAddr, sync::LazyLock, time::Duration};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Semaphore, SemaphorePermit},
};

/// File descriptors that connections leave for the log, snapshots and the private socket.
const FILES_RESERVED: usize = 256;

pub fn connections_max() -> usize {
    let files = getrlimit(Resource::RLIMIT_NOFILE)
        .ok()
        .and_then(|(files, _)| usize::try_from(files).ok())
        .unwrap_or(usize::MAX);
    files.saturating_sub(FILES_RESERVED).max(files / 2).min(Semaphore::MAX_PERMITS)
}

/// Waits for a free descriptor and a connection. The caller keeps the permit while the connection
/// is open.
pub async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr, SemaphorePermit<'static>) {
    static FREE: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(connections_max()));

    if FREE.available_permits() == 0 {
        tracing::warn!(
            connections_max = connections_max(),
            "new connections wait: raise the manager's limit on open files"
        );
    }
    let permit = FREE.acquire().await.expect("the semaphore is never closed");

    loop {
        match listener.accept().await {
            // A dual-stack socket reports IPv4 peers by mapped addresses.
            Ok((tcp, from)) => {
                return (tcp, SocketAddr::new(from.ip().to_canonical(), from.port()), permit);
            }
            Err(error) => {
                // Usually the descriptors are exhausted. An immediate retry would spin.
                tracing::warn!(%error, "could not accept a connection");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}
