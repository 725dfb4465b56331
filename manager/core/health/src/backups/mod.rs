//! Describes the backups to a client. The lists, the runs, the problems and the metrics take a
//! source's condition from `faults`.

mod deletions;
mod faults;
mod listing;
mod omissions;
mod runs;
mod visibility;

pub(crate) use deletions::find_lifecycle_fault;
pub(crate) use faults::{BackupFault, find_faults, takes_backups};
pub use listing::{check_missing_backups, describe_backup_settings, list_backups};
pub(crate) use omissions::{IncompleteService, find_incomplete_services};
pub use runs::describe_backup_run;
pub(crate) use visibility::name_source;
pub use visibility::{redact_backup_error, shows_backup_source};
