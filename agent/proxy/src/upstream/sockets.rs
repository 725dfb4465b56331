//! Creates sockets in the network namespaces that reach the tasks.
//!
//! A socket belongs to the namespace of the thread that creates it. Entering a namespace needs
//! root, so one thread per namespace enters it at the start and stays there.

use nix::sched::{CloneFlags, setns};
use std::{fs::File, io, path::Path};
use tokio::{
    net::TcpSocket,
    sync::{mpsc, oneshot},
};

/// Further callers wait.
const QUEUED_REQUESTS_MAX: usize = 256;

pub(crate) enum SocketSource {
    OwnNamespace,
    Thread(mpsc::Sender<oneshot::Sender<io::Result<TcpSocket>>>),
}

impl SocketSource {
    pub(crate) fn enter(namespace: &Path) -> io::Result<Self> {
        let namespace = File::open(namespace)?;
        let (entered_tx, entered_rx) = oneshot::channel();
        let (requests_tx, mut requests_rx) =
            mpsc::channel::<oneshot::Sender<_>>(QUEUED_REQUESTS_MAX);

        // A send fails only if the caller no longer waits.
        std::thread::Builder::new().name("sockets".into()).spawn(move || {
            entered_tx.send(setns(namespace, CloneFlags::CLONE_NEWNET)).ok();
            while let Some(socket_tx) = requests_rx.blocking_recv() {
                socket_tx.send(TcpSocket::new_v4()).ok();
            }
        })?;

        entered_rx.blocking_recv().map_err(io::Error::other)??;
        Ok(Self::Thread(requests_tx))
    }

    pub(super) async fn create_socket(&self) -> io::Result<TcpSocket> {
        let Self::Thread(requests_tx) = self else { return TcpSocket::new_v4() };

        let (socket_tx, socket_rx) = oneshot::channel();
        requests_tx.send(socket_tx).await.map_err(io::Error::other)?;
        socket_rx.await.map_err(io::Error::other)?
    }
}
