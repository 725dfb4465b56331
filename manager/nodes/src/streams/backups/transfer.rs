//! Runs the leader's `swarm-backup` process, and relays the bytes between it and that of a node.
//!
//! Invariant: only the leader's process reports a snapshot, so a node cannot claim a success.

use crate::streams::{
    NodeStreams,
    backups::RepositoryOrder,
    volumes::{MessageReader, MessageWriter, STALL_TIMEOUT, VolumeStream, silent},
};
use std::{io, os::unix::net::UnixStream, pin::pin, time::Duration};
use swarm_backup_job::{Access, BackupProcess, Job, Operation, Report, Snapshot, program_path};
use swarm_protocol::volumes::{Message, VolumeError};
use swarm_state::ExternalEffect;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::unix::{ReadHalf, WriteHalf},
    task::spawn_blocking,
    time::timeout,
};

/// About what a socket buffers.
const PART_BYTES_MAX: usize = 256 << 10;
/// After a failure of its own process, the leader waits this long for the node's reason.
const REASON_TIMEOUT: Duration = Duration::from_secs(10);

/// `write_input` supplies a stream to save, and may block. Dropping the future ends the process.
pub(super) async fn run_process(
    streams: &NodeStreams,
    order: &RepositoryOrder,
    operation: Operation,
    peer: Option<UnixStream>,
    write_input: impl FnOnce(&mut BackupProcess) -> io::Result<()> + Send + 'static,
) -> Result<Report, VolumeError> {
    let RepositoryOrder { mut repository, progress_tx } = order.clone();
    repository.is_read_only |=
        streams.store.state().check_rehearsal(ExternalEffect::BackupWrite).is_err();

    let job = Job::Manager(Box::new(repository), Box::new(operation));
    let mut process = BackupProcess::start(&program_path()?, &job, peer)?;
    let _guard = process.cancel_guard()?;

    let work = spawn_blocking(move || {
        write_input(&mut process)?;
        process.wait(&mut io::sink(), &mut |progress| _ = progress_tx.send_replace(progress))
    });
    work.await.map_err(io::Error::other)?
}

/// What the node does next.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeStep {
    Preload,
    Transfer,
    /// The request has succeeded.
    End,
}

pub(super) async fn wait_for_step(reader: &mut MessageReader) -> Result<NodeStep, VolumeError> {
    loop {
        let received = timeout(STALL_TIMEOUT, reader.next_frame()).await;
        match received.map_err(|_| silent(&reader.hostname))? {
            Ok((Message::Heartbeat, _)) => {}
            Ok((Message::Transfer, _)) => return Ok(NodeStep::Transfer),
            Ok((Message::Preload, _)) => return Ok(NodeStep::Preload),
            Ok((Message::Outcome(outcome), _)) => return outcome.map(|()| NodeStep::End),
            Ok(_) => return Err(VolumeError::unexpected_message()),
            Err(error) => return Err(error),
        }
    }
}

/// Serves the transfer that the node has announced.
pub(super) async fn serve_transfer(
    streams: &NodeStreams,
    stream: &mut VolumeStream,
    order: &RepositoryOrder,
    access: Access,
) -> Result<Snapshot, VolumeError> {
    let (mut peer, child_peer) = tokio::net::UnixStream::pair()?;
    let (from_process, to_process) = peer.split();
    let hostname = stream.reader.hostname.clone();
    let mut process = pin!(run_process(
        streams,
        order,
        Operation::Serve(access),
        Some(child_peer.into_std()?),
        |_| Ok(())
    ));

    let outcome = {
        let mut relay = pin!(async {
            tokio::try_join!(
                send_parts(from_process, &mut stream.writer),
                receive_parts(&mut stream.reader, to_process)
            )
        });
        tokio::select! {
            relayed = &mut relay => {
                relayed?;
                process.await
            }
            outcome = &mut process => {
                let time_limit = if outcome.is_ok() { STALL_TIMEOUT } else { REASON_TIMEOUT };
                let relayed =
                    timeout(time_limit, relay).await.map_err(|_| silent(&hostname)).flatten();
                outcome.and_then(|report| relayed.map(|_| report))
            }
        }
    };

    // The process sees only a broken stream when a dump command fails.
    if let Err(VolumeError::Interrupted(_)) = outcome
        && let Ok(Err(reason)) = timeout(REASON_TIMEOUT, stream.reader.next_frame()).await
    {
        return Err(reason);
    }

    outcome?.into_snapshot()
}

/// An error of the socket means that the process has ended. Its outcome tells why.
async fn send_parts(
    mut process: ReadHalf<'_>,
    node: &mut MessageWriter,
) -> Result<(), VolumeError> {
    loop {
        let mut part = Vec::with_capacity(PART_BYTES_MAX);
        let length = process.read_buf(&mut part).await.unwrap_or(0);
        node.send(&Message::Relayed(part)).await;

        // The empty part has told the node that the transfer ends.
        if length == 0 {
            return Ok(());
        }
    }
}

/// Discards the parts for a process that has ended, because the node's outcome follows them.
async fn receive_parts(
    node: &mut MessageReader,
    mut process: WriteHalf<'_>,
) -> Result<(), VolumeError> {
    loop {
        match node.next_frame().await?.0 {
            Message::Relayed(part) if part.is_empty() => return Ok(process.shutdown().await?),
            Message::Relayed(part) => _ = process.write_all(&part).await,
            _ => return Err(VolumeError::unexpected_message()),
        }
    }
}
