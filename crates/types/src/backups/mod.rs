//! Defines the backups: their target and key, the labels of a service ([`policy`]), the bodies of
//! their endpoints ([`status`]), and the stream with the state of the cluster.

pub mod epochs;
pub mod policy;
mod state_stream;
pub mod status;
mod target;

pub use state_stream::{
    BackupHeader, BackupHeaderError, ClusterRestore, FORMAT, HOSTS_GONE, TRAILER, VERSION,
};
pub use target::{BackupKey, BackupLocation, BackupTarget, InvalidBackupKey, InvalidBackupTarget};
