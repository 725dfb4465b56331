//! Flushes the task records and recovers from disk errors. Tasks never wait for the disk.
//!
//! After one failed write, sled rejects all writes until it is reopened. The reconciler then
//! deletes the database, which would become stale, and later rewrites it from memory.

use super::Reconciler;
use crate::worker::{
    WorkerError,
    record_store::{FLUSH_DELAY, RecordStore, RecordStoreError, StoredState, discard},
};
use std::{path::PathBuf, time::Duration};
use swarm_protocol::AgentView;
use swarm_types::{NodeId, error_chain::chain};
use tokio::{task::JoinError, time::Instant};

/// Long, because a full disk needs an operator and each attempt rewrites all records.
pub(super) const REOPEN_DELAY: Duration = Duration::from_secs(30);

pub(super) enum DiskJobResult {
    Flushed(Result<(), RecordStoreError>),
    Opened(Result<RecordStore, RecordStoreError>),
    Discarded,
}

/// Fails if another agent uses `dir`. Any other disk error disables persistence.
pub(super) async fn open_records(
    dir: Option<PathBuf>,
    owner: NodeId,
) -> Result<(RecordStore, StoredState), WorkerError> {
    let Some(dir) = dir else { return Ok((RecordStore::disabled(), StoredState::default())) };

    let opening = tokio::task::spawn_blocking(move || match RecordStore::open(&dir, owner) {
        Err(error @ RecordStoreError::Open { .. }) => {
            tracing::error!(error = %chain(&error), "continuing without the task records");
            discard(&dir);
            Ok((RecordStore::disabled(), StoredState::default()))
        }
        opened => opened,
    });
    Ok(opening.await.map_err(|_| WorkerError::Stopped)??)
}

impl Reconciler {
    /// Handles the result of a write. An error never stops tasks, because the records are only a
    /// cache.
    pub(super) fn schedule_flush(&mut self, written: Result<(), RecordStoreError>) {
        match written {
            _ if !self.records.is_persistent() => {}
            Ok(()) => {
                self.disk_job_due.get_or_insert_with(|| Instant::now() + FLUSH_DELAY);
            }
            // The value is at fault, not the disk.
            Err(error @ RecordStoreError::Encode(_)) => {
                tracing::error!(error = %chain(&error), "could not store a task record")
            }
            Err(error) => self.disable_persistence(&chain(&error)),
        }
    }

    fn disable_persistence(&mut self, error: &str) {
        tracing::error!(
            error,
            again_in = ?REOPEN_DELAY,
            "could not write the task records; keeping them in memory"
        );

        let records = std::mem::replace(&mut self.records, RecordStore::disabled());
        if let Some(dir) = self.records_dir.clone() {
            self.disk_job_due = Some(Instant::now() + REOPEN_DELAY);
            self.disk_jobs.spawn_blocking(move || {
                drop(records); // Closes the database.
                discard(&dir);
                DiskJobResult::Discarded
            });
        }
    }

    /// Flushes the store, or reopens it if persistence is disabled.
    pub(super) fn start_disk_job(&mut self) {
        self.disk_job_due = None;

        if self.records.is_persistent() {
            let records = self.records.clone();
            self.disk_jobs.spawn_blocking(move || DiskJobResult::Flushed(records.flush()));
        } else if let Some(dir) = self.records_dir.clone() {
            let owner = self.context.node_id;
            self.disk_jobs.spawn_blocking(move || {
                DiskJobResult::Opened(RecordStore::open(&dir, owner).map(|(records, _)| records))
            });
        }
    }

    pub(super) fn on_disk_job_done(&mut self, done: Result<DiskJobResult, JoinError>) {
        match done {
            Ok(DiskJobResult::Flushed(Ok(())) | DiskJobResult::Discarded) => {}
            Ok(DiskJobResult::Flushed(flushed)) => self.schedule_flush(flushed),
            Ok(DiskJobResult::Opened(Ok(records))) => {
                tracing::info!("rewriting the task records");
                self.records = records;
                self.schedule_flush(self.write_all());
            }
            // The previous database instance has not released its lock yet.
            Ok(DiskJobResult::Opened(Err(RecordStoreError::Locked { .. }))) => {
                self.disk_job_due = Some(Instant::now() + REOPEN_DELAY)
            }
            Ok(DiskJobResult::Opened(Err(error))) => self.disable_persistence(&chain(&error)),
            Err(panic) => self.disable_persistence(&panic.to_string()),
        }
    }

    pub(super) async fn await_disk_jobs(&mut self) {
        while let Some(done) = self.disk_jobs.join_next().await {
            self.on_disk_job_done(done);
        }
    }

    fn write_all(&self) -> Result<(), RecordStoreError> {
        self.records.clear(self.context.node_id)?;
        self.records.save_node(&self.node.borrow())?;

        // The assignment comes first, because a record without an assigned task means that the task
        // is being removed.
        self.records.save_view(&AgentView::default(), &self.view)?;
        self.tasks.iter().try_for_each(|(id, entry)| self.records.save_record(*id, &entry.record))
    }
}
