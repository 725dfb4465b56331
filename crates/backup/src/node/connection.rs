//! The node's end of the stream to the server, which all threads of a transfer share.

use crate::{
    error::Result,
    messages::{Request, Response, broken_stream},
};
use std::{io::ErrorKind, os::unix::net::UnixStream, sync::Mutex, sync::mpsc::SyncSender};
use swarm_backup_job::{Progress, Snapshot, read_message, write_message};
use swarm_protocol::volumes::VolumeError;

pub(super) struct ServerConnection {
    pub(super) progress: Mutex<Progress>,
    /// A call holds it from the request to the response.
    reader: Mutex<UnixStream>,
    writer: Mutex<UnixStream>,
    outcome_tx: SyncSender<Result<Snapshot>>,
}

impl ServerConnection {
    pub(super) fn new(
        socket: UnixStream,
        outcome_tx: SyncSender<Result<Snapshot>>,
    ) -> Result<Self> {
        Ok(Self {
            progress: Mutex::default(),
            reader: Mutex::new(socket.try_clone()?),
            writer: Mutex::new(socket),
            outcome_tx,
        })
    }

    pub(super) fn send(&self, request: &Request) -> std::io::Result<()> {
        write_message(&*self.writer.lock().expect("the lock is not poisoned"), request)
    }

    pub(super) fn call(&self, request: &Request) -> Result<Response> {
        let reader = self.reader.lock().expect("the lock is not poisoned");
        match self.send(request) {
            Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(broken_stream(error)),
            // A server that has closed the stream may have sent the reason.
            _ => read_message(&*reader).map_err(broken_stream)?,
        }
    }

    /// Only the first outcome counts.
    pub(super) fn finish(&self, outcome: Result<Snapshot>) {
        _ = self.outcome_tx.try_send(outcome);
    }

    /// Fails the transfer from a callback of `rustic_core`, which would skip the file and report a
    /// success. The process exits soon.
    pub(super) fn abort(&self, error: VolumeError) -> ! {
        self.finish(Err(error));
        loop {
            std::thread::park();
        }
    }
}
