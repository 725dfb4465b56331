//! Dispatches the job of this process.

use crate::{
    error::Result,
    node::{Streams, run_transfer},
    repository::OpenRepository,
    server::{ProgressReporter, forget_snapshots, serve_node, verify_repository},
};
use std::{os::unix::net::UnixStream, thread};
use swarm_volumes::backup::{Job, Operation, Report};

pub(crate) fn run_job(job: Job, peer: UnixStream, streams: Streams, report: ProgressReporter<'_>) -> Result<Report> {
    let (location, operation) = match job {
        Job::Node(transfer) => return Ok(Report { snapshots: vec![run_transfer(transfer, peer, streams)?] }),
        Job::Manager(location, operation) => (location, operation),
    };
    let open = || OpenRepository::open(&location);
    let mut snapshots = Vec::new();
    match *operation {
        Operation::Prepare => OpenRepository::prepare(&location)?,
        Operation::Serve(access) => snapshots.push(serve_node(&location, &access, peer, report)?),
        Operation::Local(access, transfer) => {
            let (server_end, node_end) = UnixStream::pair()?;
            // The server gets the outcome of this thread over the socket.
            thread::spawn(move || run_transfer(transfer, node_end, streams));
            snapshots.push(serve_node(&location, &access, server_end, report)?);
        }
        Operation::List => snapshots.extend(open()?.list_snapshots()?.into_iter().map(|stored| stored.snapshot)),
        Operation::Forget(ids) => forget_snapshots(&open()?, &ids, jiff::Timestamp::now())?,
        Operation::Verify(part) => verify_repository(&open()?, part, report)?,
    }
    Ok(Report { snapshots })
}
