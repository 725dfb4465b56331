//! Runs a transfer in a thread, and reports its progress and its outcome to the server.

use super::{
    connection::ServerConnection,
    restore::{restore_stream, restore_tree},
    save::{preload_tree, save_stream, save_tree},
};
use crate::{error::Result, messages::Request};
use std::{
    io::{Read, Write},
    os::unix::net::UnixStream,
    sync::{Arc, mpsc::sync_channel},
    thread,
    time::Duration,
};
use swarm_backup_job::{Snapshot, Transfer};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// The stream to save, and the destination of a restored stream.
pub(crate) struct Streams {
    pub(crate) input: Box<dyn Read + Send>,
    pub(crate) output: Box<dyn Write + Send>,
}

pub(crate) fn run_transfer(
    transfer: Transfer,
    peer: UnixStream,
    streams: Streams,
) -> Result<Snapshot> {
    let (outcome_tx, outcome_rx) = sync_channel(1);
    let server = Arc::new(ServerConnection::new(peer, outcome_tx)?);
    thread::spawn({
        let server = server.clone();
        move || server.finish(copy_data(&server, transfer, streams))
    });

    // The writes here may fail. The next call of the transfer reports a broken stream, and the
    // server fails without `End`.
    loop {
        if let Ok(outcome) = outcome_rx.recv_timeout(PROGRESS_INTERVAL) {
            _ = server.send(&Request::End(outcome.clone().map(drop)));
            return outcome;
        }

        let progress = *server.progress.lock().expect("the lock is not poisoned");
        _ = server.send(&Request::Progress(progress));
    }
}

fn copy_data(
    server: &Arc<ServerConnection>,
    transfer: Transfer,
    mut streams: Streams,
) -> Result<Snapshot> {
    match transfer {
        Transfer::Preload(order) => preload_tree(server, &order, &mut streams.output),
        Transfer::SaveTree { copy, labels } => save_tree(server, &copy, &labels),
        Transfer::SaveStream { name, labels } => save_stream(server, &name, streams.input, labels),
        Transfer::Describe => server.call(&Request::Describe)?.into_snapshot(),
        Transfer::RestoreTree { root, ids } => restore_tree(server, &root, ids),
        Transfer::RestoreStream => restore_stream(server, 0..u64::MAX, &mut streams.output),
        Transfer::RestoreRange(range) => restore_stream(server, range, &mut streams.output),
    }
}
