//! Declares what the leader needs from the nodes to find and to move volumes, and counts that work.
//! `controllers/` drives it.

mod backup_metrics;
mod backup_progress;
mod backups;
mod copier;
mod monitoring;
mod restorer;

pub(crate) use backup_metrics::add_backup_metrics;
pub use backup_progress::BackupProgress;
pub use backups::{
    BackupFuture, BackupOrder, BackupRunner, DataOrder, RepositoryOrder, ShareBudget,
    write_state_backup,
};
pub use copier::{CopyError, CopyOrder, UndoOrder, VolumeCopier};
pub use monitoring::MoveProgress;
pub(crate) use monitoring::add_volume_metrics;
pub use restorer::{RestoreOrder, VolumeRestorer};
