//! Keeps a task of a restored state from counting until its node has reported it.
//!
//! For example, the backup says that `web.1` runs on n1, and n1 may have burnt down since. The task
//! is *unreported*:
//!
//! - Whatever shows, counts or awaits running tasks asks [`Task::observed_state`], and sees it as
//!   merely assigned.
//! - Whatever stops tasks or routes connections keeps to the stored status. The container may well
//!   run, and a restore of the managers must not interrupt it.

use super::task::Task;
use swarm_types::{TaskState, TaskStatus};

impl Task {
    /// Whether the status comes from a backup, and says that the task has not ended.
    #[must_use]
    pub fn is_unreported(&self) -> bool {
        self.unreported && !self.status.state.is_terminal()
    }

    /// Marks the status as that of a backup.
    pub fn await_report(&mut self) {
        self.unreported = true;
    }

    /// Ends [`Self::is_unreported`].
    pub fn confirm_status(&mut self) {
        self.unreported = false;
    }

    /// Returns [`TaskStatus::current_state`], as far as the node has told it to this cluster.
    #[must_use]
    pub fn observed_state(&self) -> TaskState {
        if self.is_unreported() { TaskState::Assigned } else { self.status.current_state() }
    }

    /// Like [`Self::is_running`], but false for an unreported task.
    #[must_use]
    pub fn is_observed_running(&self) -> bool {
        self.observed_state() == TaskState::Running
    }

    /// Returns the status that clients see.
    #[must_use]
    pub fn api_status(&self) -> TaskStatus {
        let mut status = self.status.to_api();
        if self.is_unreported() {
            status.state = self.observed_state();
            "its node has not reported since the restore".clone_into(&mut status.message);
        }
        status
    }
}
