//! Serves one node, for one backup or one restore.

use super::{
    append::{receive_preload, receive_snapshot},
    connection::{NodeConnection, ProgressReporter},
    restore::send_snapshot,
};
use crate::{
    error::Result,
    messages::{Request, Response},
    repository::OpenRepository,
};
use std::os::unix::net::UnixStream;
use swarm_backup_job::{Access, Repository, Snapshot};
use swarm_protocol::volumes::VolumeError;

pub(crate) fn serve_node(
    location: &Repository,
    access: &Access,
    peer: UnixStream,
    report: ProgressReporter<'_>,
) -> Result<Snapshot> {
    let node = NodeConnection::new(peer, report)?;
    // The leader gets the error even if the node is gone.
    run_session(location, access, &node).inspect_err(|error| _ = node.respond(Err(error.clone())))
}

fn run_session(
    location: &Repository,
    access: &Access,
    node: &NodeConnection<'_>,
) -> Result<Snapshot> {
    let open_read_only =
        || OpenRepository::open(&Repository { is_read_only: true, ..location.clone() });

    let snapshot = match (access, node.receive()?) {
        (Access::Preload { limit }, Request::BeginBackup) => {
            let repository = OpenRepository::open_or_create(location)?;
            let added_bytes = receive_preload(&repository, node, limit.as_ref())?;
            Snapshot { added_bytes, ..Snapshot::default() }
        }
        (Access::Append { time, hostname, limit, preloaded_bytes }, Request::BeginBackup) => {
            let template = Snapshot {
                time: *time,
                hostname: hostname.clone(),
                added_bytes: *preloaded_bytes,
                ..Snapshot::default()
            };
            receive_snapshot(
                &OpenRepository::open_or_create(location)?,
                node,
                &template,
                limit.as_ref(),
            )?
        }
        (Access::Read { snapshot }, Request::Describe) => {
            open_read_only()?.find_snapshot(snapshot)?.snapshot
        }
        (Access::Read { snapshot }, Request::BeginRestore(range)) => {
            return send_snapshot(&open_read_only()?, node, snapshot, range);
        }
        _ => return Err(VolumeError::unexpected_message()),
    };

    // The snapshot exists even if the node does not learn of it. The node's last message shows that
    // the stream may close.
    _ = node.respond(Ok(Response::Snapshot(snapshot.clone()))).and_then(|()| node.receive());
    Ok(snapshot)
}
