//! Keeps the records on the disk as long as that takes them. Tasks never wait for it, and go on without.
//!
//! After one failed write the database refuses all others until it is opened again. So the records are then given up, removed
//! from the disk where they would only grow old, and some time later begun anew with all that is known.

use super::Reconciler;
use crate::{
    error_chain::chain,
    worker::{
        WorkerError,
        records::{FLUSH_EVERY, Found, Records, RecordsError, discard},
    },
};
use std::{path::PathBuf, time::Duration};
use swarm_protocol::AgentView;
use swarm_types::NodeId;
use tokio::{task::JoinError, time::Instant};

/// How long records that the disk refused are in memory only. A full disk stays full until somebody clears it up, and each try
/// writes everything.
pub(super) const WITHOUT_DISK: Duration = Duration::from_secs(30);

/// What became of work that blocks on the disk.
pub(super) enum DiskWork {
    Flushed(Result<(), RecordsError>),
    Opened(Result<Records, RecordsError>),
    Discarded,
}

/// Opens the records that are kept in `dir`; without it, or if the disk does not let them be opened, they are in memory only.
///
/// # Errors
/// Another agent uses them.
pub(super) async fn open_records(dir: Option<PathBuf>, owner: NodeId) -> Result<(Records, Found), WorkerError> {
    let Some(dir) = dir else { return Ok((Records::nowhere(), Found::default())) };
    let opening = tokio::task::spawn_blocking(move || match Records::open(&dir, owner) {
        Err(error @ RecordsError::Open { .. }) => {
            tracing::error!(error = %chain(&error), "going on without the task records");
            discard(&dir);
            Ok((Records::nowhere(), Found::default()))
        }
        opened => opened,
    });
    Ok(opening.await.map_err(|_| WorkerError::Stopped)??)
}

impl Reconciler {
    /// Sees to it that what was just written reaches the disk. A failure must not stop the tasks: everything in the records can be
    /// found again.
    pub(super) fn keep(&mut self, written: Result<(), RecordsError>) {
        match written {
            _ if !self.records.are_kept() => {} // Given up already, or never kept.
            Ok(()) => {
                self.disk_at.get_or_insert_with(|| Instant::now() + FLUSH_EVERY);
            }
            // A matter of that value, not of the disk.
            Err(error @ RecordsError::Encode(_)) => tracing::error!(error = %chain(&error), "a task record is not kept"),
            Err(error) => self.give_up_records(&chain(&error)),
        }
    }

    fn give_up_records(&mut self, error: &str) {
        tracing::error!(error, again_in = ?WITHOUT_DISK, "task records are not kept");
        let records = std::mem::replace(&mut self.records, Records::nowhere());
        if let Some(dir) = self.records_dir.clone() {
            self.disk_at = Some(Instant::now() + WITHOUT_DISK);
            self.disk_work.spawn_blocking(move || {
                drop(records); // Ends its writing.
                discard(&dir);
                DiskWork::Discarded
            });
        }
    }

    /// Brings the records to the disk: what was written last, or, after they were given up, all anew.
    pub(super) fn turn_to_disk(&mut self) {
        self.disk_at = None;
        if self.records.are_kept() {
            let records = self.records.clone();
            self.disk_work.spawn_blocking(move || DiskWork::Flushed(records.flush()));
        } else if let Some(dir) = self.records_dir.clone() {
            let owner = self.around.node_id;
            self.disk_work.spawn_blocking(move || DiskWork::Opened(Records::open(&dir, owner).map(|(records, _)| records)));
        }
    }

    pub(super) fn note_disk_work(&mut self, done: Result<DiskWork, JoinError>) {
        match done {
            Ok(DiskWork::Flushed(Ok(())) | DiskWork::Discarded) => {}
            Ok(DiskWork::Flushed(flushed)) => self.keep(flushed),
            Ok(DiskWork::Opened(Ok(records))) => {
                tracing::info!("writing the task records anew");
                self.records = records;
                self.keep(self.write_all());
            }
            // Its old writer is not quite gone.
            Ok(DiskWork::Opened(Err(RecordsError::Held { .. }))) => self.disk_at = Some(Instant::now() + WITHOUT_DISK),
            Ok(DiskWork::Opened(Err(error))) => self.give_up_records(&chain(&error)),
            Err(panic) => self.give_up_records(&panic.to_string()),
        }
    }

    /// Waits for what is under way.
    pub(super) async fn end_disk_work(&mut self) {
        while let Some(done) = self.disk_work.join_next().await {
            self.note_disk_work(done);
        }
    }

    fn write_all(&self) -> Result<(), RecordsError> {
        self.records.clear(self.around.node_id)?;
        self.records.save_node(&self.node.borrow())?;
        // Before the records: one whose task is in no assignment is of a task that is being removed.
        self.records.save_view(&AgentView::default(), &self.view)?;
        self.slots.iter().try_for_each(|(id, slot)| self.records.save_record(*id, &slot.record))
    }
}
