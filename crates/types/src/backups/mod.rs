//! Defines the backups: their target and key, the labels of a service ([`policy`]), the bodies of
//! their endpoints ([`status`]), and the stream with the state of the cluster.

pub mod epochs;
pub mod mounts;
pub mod policy;
pub mod recovery;
mod state_stream;
pub mod status;
mod target;

pub use state_stream::{
    BackupHeader, BackupHeaderError, ClusterRestore, FORMAT, HOSTS_GONE, TRAILER, VERSION,
};
pub use target::{BackupKey, BackupLocation, BackupTarget, InvalidBackupKey, InvalidBackupTarget};

/// Begins the error of a restore, also within that of a task. It may quote the target of the
/// backups.
pub const RESTORE_FAILURE: &str = "could not restore";
/// Begins the refusal of a node whose freeze has reached its limit. A refusal has no code, so these
/// words are a format.
pub const FREEZE_OVERRUN: &str = "the copy needs a pause of more than";
/// Part of the refusal of a node that lacks a mount. These words are a format too.
pub const MISSING_MOUNT: &str = "had files of the last backup, and is not mounted";

/// A reason for which a node refuses a backup, and on which the leader acts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupFault {
    /// The freeze has reached its limit.
    FreezeOverrun,
    /// The disk of the node has no room for the copy.
    LackOfSpace,
    /// The node lacks a mount from which the last snapshot was read.
    MissingMount,
}
