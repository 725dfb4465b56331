//! Starts and ends the moves of volumes. A restore is a move whose files come from a backup.
//!
//! `moves` and `restores` serve the operator, and `recovery` starts the restores of a restored
//! cluster. `restore_group` chooses their volumes and snapshots, and `restore_outcome` stores their
//! results. `orchestrator/causes/volume_move.rs` stops the tasks. `member_restore` and
//! `start_order` bring back a service that replicates itself. `node_restore` lists the restores
//! for all data of a node. `ties` takes the home of a Compose project along, and `lost_hosts` does
//! so for a project without data. `hostname_ties` serves adopted services, and `home_records` stores
//! both kinds. `fixed_hosts` finds the constraints that stay. `tie_return` takes a home back to its
//! former host.
//!
//! Invariants:
//! - A restore deletes nothing. The batch that completes it turns the former copy into a kept one.
//! - The volumes that a task writes together return together, or not at all.
//! - So do the members of a service, unless the operator names one shard, because a member with
//!   newer files would overwrite the others. Code that handles a move reads `VolumeMove::parts`,
//!   and `volumes/members.rs` decides which copies share a backup.
//! - A restore edits no spec. It moves the home of the ties in all revisions, so no rollback
//!   returns to the lost node.
//! - The leader restores only data that a restored cluster lacks, and replaces no files with it.

mod fixed_hosts;
mod home_records;
mod hostname_ties;
mod lost_hosts;
mod member_restore;
pub(crate) mod moves;
mod node_restore;
pub(crate) mod recovery;
mod restore_group;
pub(crate) mod restore_outcome;
pub(crate) mod restores;
mod start_order;
mod tie_return;
mod ties;

pub use fixed_hosts::{FixedHost, find_fixed_host};
pub use home_records::{delete_unused_homes, end_renamed_homes};
pub use moves::{cancel_move, end_copy_pass, start_move};
pub use node_restore::plan_node_restore;
pub use recovery::{advance_data_recovery, list_missing_data, plan_data_recovery};
pub use restores::{RestoreRequest, StartedRestore, start_restore};
pub use tie_return::add_tie_return;
