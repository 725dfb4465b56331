//! Saves and restores the data of the nodes. `manager/src/controllers/backups` gives the orders.
//!
//! `orders.rs` and `restorer.rs` declare what the leader asks for, so that the simulation can
//! replace the nodes. `runner.rs` carries it out over volume streams, and `images/` saves the
//! images that no registry has.

mod deletions;
pub(super) mod images;
mod orders;
mod probe;
mod restorer;
mod runner;
mod transfer;

pub use deletions::observe_deletion_effect;
pub use orders::{
    BackupFuture, BackupOrder, BackupRunner, DataOrder, RepositoryOrder, ShareBudget,
    label_state_backup, write_state_backup,
};
pub use probe::probe_other_managers;
pub(super) use probe::probe_own_access;
pub use restorer::{RestoreOrder, VolumeRestorer};
