//! Starts and ends the moves of volumes. A restore is a move whose files come from a backup.
//!
//! `moves` and `restores` serve the operator, and `recovery` starts the restores of a restored
//! cluster. `restore_group` chooses their volumes and snapshots, and `restore_outcome` stores their
//! results. `orchestrator/causes/volume_move.rs` stops the tasks. `member_restore` and
//! `start_order` bring back a service that replicates itself. `node_restore` lists the restores
//! for all data of a node. `ties` takes the constraints of a Compose project along, and
//! `lost_hosts` does so for a project without data. `hostname_ties` serves adopted services, and
//! `tie_move` rewrites the specs for both kinds. `fixed_hosts` finds the constraints that stay.
//! `tie_return` takes a project back to its former host.
//!
//! Invariants:
//! - A restore deletes nothing. The batch that completes it turns the former copy into a kept one.
//! - The volumes that a task writes together return together, or not at all.
//! - So do the members of a service, unless the operator names one shard, because a member with
//!   newer files would overwrite the others. Code that handles a move reads `VolumeMove::parts`,
//!   and `volumes/members.rs` decides which copies share a backup.
//! - A restore replaces a lost node in the ties that we wrote, also in earlier revisions, so no
//!   rollback returns to that node (`tie_move.rs`).
//! - The leader restores only data that a restored cluster lacks, and replaces no files with it.

mod fixed_hosts;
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
mod tie_move;
mod tie_return;
mod ties;

pub use fixed_hosts::{FixedHost, find_fixed_host};
pub use moves::{cancel_move, end_copy_pass, start_move};
pub use node_restore::plan_node_restore;
pub use recovery::{advance_data_recovery, plan_data_recovery};
pub use restores::{RestoreRequest, StartedRestore, start_restore};
pub use tie_return::add_tie_return;
