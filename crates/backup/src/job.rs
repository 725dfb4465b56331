//! Dispatches the job of this process.

use crate::{
    error::Result,
    node::{Streams, run_transfer},
    repository::OpenRepository,
    server::{ProgressReporter, forget_snapshots, serve_node, verify_repository},
    store::{place_marker, remove_marker},
};
use std::{os::unix::net::UnixStream, thread};
use swarm_backup_job::{Job, Operation, Report};

pub(crate) fn run_job(
    job: Job,
    peer: UnixStream,
    streams: Streams,
    report: ProgressReporter<'_>,
) -> Result<Report> {
    let mut outcome = Report::default();
    let (location, operation) = match job {
        Job::Node(transfer) => {
            let snapshot = run_transfer(transfer, peer, streams)?;
            return Ok(Report { snapshots: vec![snapshot], ..outcome });
        }
        Job::Manager(location, operation) => (location, operation),
    };

    let open = || OpenRepository::open(&location);
    match *operation {
        Operation::Prepare => OpenRepository::prepare(&location)?,
        Operation::PlaceMarker(marker) => {
            place_marker(OpenRepository::connect(&location)?.writable_store()?, marker)?
        }
        Operation::ProbeBesideMarker(marker) => OpenRepository::probe(&location, marker)?,
        Operation::RemoveMarker(marker) => {
            remove_marker(OpenRepository::connect(&location)?.writable_store()?, marker)?
        }
        Operation::Serve(access) => {
            outcome.snapshots.push(serve_node(&location, &access, peer, report)?)
        }
        Operation::Local(access, transfer) => {
            let (server_end, node_end) = UnixStream::pair()?;
            // The server gets the outcome of this thread over the socket.
            thread::spawn(move || run_transfer(transfer, node_end, streams));
            outcome.snapshots.push(serve_node(&location, &access, server_end, report)?);
        }
        Operation::List => {
            let listed = open()?.list_snapshots()?;
            outcome.snapshots.extend(listed.into_iter().map(|stored| stored.snapshot));
        }
        Operation::ListIds => outcome.snapshot_ids = OpenRepository::list_snapshot_ids(&location)?,
        Operation::Survey { known } => outcome.survey = open()?.survey(&known)?,
        Operation::RecordEpoch(record) => open()?.record_epoch(&record)?,
        Operation::Forget(ids) => {
            outcome.has_retired_data =
                forget_snapshots(&open()?, &ids, rustic_core::jiff::Timestamp::now())?
        }
        Operation::Measure => outcome.stored_bytes = OpenRepository::measure(&location)?,
        Operation::RemoveIfEmpty => open()?.remove_if_empty()?,
        Operation::Verify(part) => verify_repository(&open()?, part, report)?,
        Operation::InspectDeletions => {
            outcome.lifecycle_fault = OpenRepository::find_lifecycle_fault(&location)?
        }
    }

    Ok(outcome)
}
