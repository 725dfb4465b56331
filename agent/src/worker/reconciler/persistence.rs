//! Keeps the records on the disk as long as that takes them. Tasks never wait for it, and go on without.
//!
//! After one failed write the database refuses all others until it is opened again. So the records are then given up, removed
//! from the disk where they would only grow old, and some time later begun anew with all that is known.

use super::Reconciler;
use crate::{
    error_chain::chain,
    worker::{
        WorkerError,
        record_store::{FLUSH_DELAY, RecordStore, RecordStoreError, StoredState, discard},
    },
};
use std::{path::PathBuf, time::Duration};
use swarm_protocol::AgentView;
use swarm_types::NodeId;
use tokio::{task::JoinError, time::Instant};

/// How long records that the disk refused are in memory only. A full disk stays full until somebody clears it up, and each try
/// writes everything.
pub(super) const REOPEN_DELAY: Duration = Duration::from_secs(30);

/// What became of work that blocks on the disk.
pub(super) enum DiskJobResult {
    Flushed(Result<(), RecordStoreError>),
    Opened(Result<RecordStore, RecordStoreError>),
    Discarded,
}

/// Opens the records that are kept in `dir`; without it, or if the disk does not let them be opened, they are in memory only.
///
/// # Errors
/// Another agent uses them.
pub(super) async fn open_records(dir: Option<PathBuf>, owner: NodeId) -> Result<(RecordStore, StoredState), WorkerError> {
    let Some(dir) = dir else { return Ok((RecordStore::disabled(), StoredState::default())) };
    let opening = tokio::task::spawn_blocking(move || match RecordStore::open(&dir, owner) {
        Err(error @ RecordStoreError::Open { .. }) => {
            tracing::error!(error = %chain(&error), "going on without the task records");
            discard(&dir);
            Ok((RecordStore::disabled(), StoredState::default()))
        }
        opened => opened,
    });
    Ok(opening.await.map_err(|_| WorkerError::Stopped)??)
}

impl Reconciler {
    /// Sees to it that what was just written reaches the disk. A failure must not stop the tasks: everything in the records can be
    /// found again.
    pub(super) fn schedule_flush(&mut self, written: Result<(), RecordStoreError>) {
        match written {
            _ if !self.records.is_persistent() => {} // Given up already, or never kept.
            Ok(()) => {
                self.disk_job_due.get_or_insert_with(|| Instant::now() + FLUSH_DELAY);
            }
            // A matter of that value, not of the disk.
            Err(error @ RecordStoreError::Encode(_)) => tracing::error!(error = %chain(&error), "a task record is not kept"),
            Err(error) => self.disable_persistence(&chain(&error)),
        }
    }

    fn disable_persistence(&mut self, error: &str) {
        tracing::error!(error, again_in = ?REOPEN_DELAY, "task records are not kept");
        let records = std::mem::replace(&mut self.records, RecordStore::disabled());
        if let Some(dir) = self.records_dir.clone() {
            self.disk_job_due = Some(Instant::now() + REOPEN_DELAY);
            self.disk_jobs.spawn_blocking(move || {
                drop(records); // Ends its writing.
                discard(&dir);
                DiskJobResult::Discarded
            });
        }
    }

    /// Brings the records to the disk: what was written last, or, after they were given up, all anew.
    pub(super) fn start_disk_job(&mut self) {
        self.disk_job_due = None;
        if self.records.is_persistent() {
            let records = self.records.clone();
            self.disk_jobs.spawn_blocking(move || DiskJobResult::Flushed(records.flush()));
        } else if let Some(dir) = self.records_dir.clone() {
            let owner = self.context.node_id;
            self.disk_jobs.spawn_blocking(move || DiskJobResult::Opened(RecordStore::open(&dir, owner).map(|(records, _)| records)));
        }
    }

    pub(super) fn on_disk_job_done(&mut self, done: Result<DiskJobResult, JoinError>) {
        match done {
            Ok(DiskJobResult::Flushed(Ok(())) | DiskJobResult::Discarded) => {}
            Ok(DiskJobResult::Flushed(flushed)) => self.schedule_flush(flushed),
            Ok(DiskJobResult::Opened(Ok(records))) => {
                tracing::info!("writing the task records anew");
                self.records = records;
                self.schedule_flush(self.write_all());
            }
            // Its old writer is not quite gone.
            Ok(DiskJobResult::Opened(Err(RecordStoreError::Locked { .. }))) => self.disk_job_due = Some(Instant::now() + REOPEN_DELAY),
            Ok(DiskJobResult::Opened(Err(error))) => self.disable_persistence(&chain(&error)),
            Err(panic) => self.disable_persistence(&panic.to_string()),
        }
    }

    /// Waits for what is under way.
    pub(super) async fn await_disk_jobs(&mut self) {
        while let Some(done) = self.disk_jobs.join_next().await {
            self.on_disk_job_done(done);
        }
    }

    fn write_all(&self) -> Result<(), RecordStoreError> {
        self.records.clear(self.context.node_id)?;
        self.records.save_node(&self.node.borrow())?;
        // Before the records: one whose task is in no assignment is of a task that is being removed.
        self.records.save_view(&AgentView::default(), &self.view)?;
        self.tasks.iter().try_for_each(|(id, entry)| self.records.save_record(*id, &entry.record))
    }
}
