//! Runs one transfer of `swarm-backup`, and relays the bytes between it and the manager.

use crate::{
    channel::{Channel as _, Duplex},
    error::Result,
};
use std::{
    io::{self, Read as _, Write as _},
    net::Shutdown,
    os::unix::net::UnixStream,
    thread,
};
use swarm_backup_job::{BackupProcess, Job, Snapshot, Transfer, program_path};
use swarm_protocol::volumes::{Message, VolumeError};

/// About what a socket buffers.
const PART_BYTES_MAX: usize = 256 << 10;

/// `drive` must end the process.
pub(super) fn run_transfer<T>(
    stream: &mut Duplex<'_>,
    transfer: Transfer,
    drive: impl FnOnce(BackupProcess) -> Result<T>,
) -> Result<T> {
    let is_preload = matches!(transfer, Transfer::Preload(_));
    let (peer, child_peer) = UnixStream::pair()?;
    let process = BackupProcess::start(&program_path()?, &Job::Node(transfer), Some(child_peer))?;
    let cancel_guard = process.cancel_guard()?;
    stream.send(if is_preload { Message::Preload } else { Message::Transfer })?;

    thread::scope(|scope| {
        let sender = scope.spawn(|| {
            send_parts(&peer, &mut Duplex { input: &mut io::empty(), output: &mut *stream.output })
        });
        // A broken stream drops the guard at once.
        let receiver = scope.spawn(|| {
            receive_parts(&peer, &mut Duplex { input: &mut *stream.input, output: &mut io::sink() })
                .map(|()| cancel_guard)
        });

        let outcome = drive(process);
        let sent = sender.join().expect("the relay does not panic");
        let received = receiver.join().expect("the relay does not panic");
        sent.and(received).and(outcome)
    })
}

pub(super) fn wait_for_snapshot(process: BackupProcess) -> Result<Snapshot> {
    process.wait(&mut io::sink(), &mut |_| {})?.into_snapshot()
}

/// An error of the socket means that the process has ended. Its outcome tells why.
fn send_parts(mut peer: &UnixStream, manager: &mut Duplex<'_>) -> Result {
    let mut buffer = vec![0; PART_BYTES_MAX];
    loop {
        let length = peer.read(&mut buffer).unwrap_or(0);
        manager.send(Message::Relayed(buffer[..length].to_vec()))?;
        if length == 0 {
            return Ok(());
        }
    }
}

/// Discards the parts for a process that has ended, because the stream carries the next transfer.
fn receive_parts(mut peer: &UnixStream, manager: &mut Duplex<'_>) -> Result {
    loop {
        match manager.receive()? {
            Message::Relayed(part) if part.is_empty() => return Ok(peer.shutdown(Shutdown::Write)?),
            Message::Relayed(part) => _ = peer.write_all(&part),
            _ => return Err(VolumeError::unexpected_message()),
        }
    }
}
