//! Counts the bytes of the backups that run.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
};
use swarm_backup_job::Progress;
use swarm_health::SlowBackup;
use swarm_types::BackupSourceId;
use tokio::sync::watch;

/// The progress of the steps that run on this manager. Clones share their values.
#[derive(Debug, Clone, Default)]
pub struct BackupProgress {
    steps: Arc<Mutex<BTreeMap<BackupSourceId, Weak<watch::Sender<Progress>>>>>,
    slow_backups: Arc<Mutex<Vec<SlowBackup>>>,
}

impl BackupProgress {
    /// Returns `None` unless a step works on the source.
    #[must_use]
    pub fn of(&self, id: BackupSourceId) -> Option<Progress> {
        self.steps
            .lock()
            .expect("the lock is not poisoned")
            .get(&id)?
            .upgrade()
            .map(|progress_tx| *progress_tx.borrow())
    }

    pub fn start(&self, id: BackupSourceId) -> Arc<watch::Sender<Progress>> {
        let progress_tx = Arc::default();
        let mut steps = self.steps.lock().expect("the lock is not poisoned");
        steps.retain(|_, step| step.strong_count() > 0);
        steps.insert(id, Arc::downgrade(&progress_tx));
        progress_tx
    }

    pub(crate) fn slow_backups(&self) -> Vec<SlowBackup> {
        self.slow_backups.lock().expect("the lock is not poisoned").clone()
    }

    pub fn set_slow_backups(&self, slow_backups: Vec<SlowBackup>) {
        *self.slow_backups.lock().expect("the lock is not poisoned") = slow_backups;
    }
}
