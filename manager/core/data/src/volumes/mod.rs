//! Owns the rule that local data has one home and one writer.
//!
//! For example, `db.1` has written to the volume `data` on node n1, and n1 goes down. The next
//! task of that slot waits for n1, because it would start with an empty volume on any other node.
//!
//! `mount_plan` says which copies a slot waits for, and `contents` whether a copy has files.
//! `first_start` says when a task may have written a new copy.
//! `sole_writer` refuses a spec that adds a writer to the data of one replica, and
//! `awaited_report` says when a node is about to lift that refusal.
//!
//! `mounts` resolves the claims of a task to names, and `users` finds the services that claim a
//! name. `records` notes on which node each slot has its data, `binding` derives where its next
//! task may run, and `writers` and `stack_files` when it may start. `conditions` exchanges the
//! records with the nodes. `commands` holds the operator's changes. `volume_moves` starts and ends
//! a move, and `orchestrator/causes/volume_move.rs` replaces its tasks. `missing_data` holds a task
//! until its data is back from a backup. `obstacle` lists why a task waits. `members` relates the
//! copies of a service that replicates itself. `replaced_copies` tells a harmless leftover from a
//! copy with writes that the current one lacks, and `unclaimed_writes` keeps a disposable or shared
//! mount away from the latter. `shared_copies` guards the update that leaves a copy one writer.
//! `departures` advises on a copy that its slot has left, and `wait_advice` on one that it awaits.
//!
//! `anonymous` adds the volumes that no spec names, and `anonymous_records` learns them from the
//! nodes. `lasting_data` says whether a service has any data. `global_copies` finds the data that
//! belongs to a node, and not to a slot, and `global_users` the service that has it.
//!
//! Invariants:
//! - A task and the record of its data are placed in one batch. If it leaves data behind, that
//!   batch says so.
//! - A task that may have run leaves its slot a home, until its node has looked after the stop.
//! - The anonymous volume of a slot is a mount in its record, and not in a spec, so learning of it
//!   replaces no container. Readers of a slot's mounts ask `task_mounts`.
//! - A replaced copy knows whether it is older or newer than its successor. A newer one is a
//!   problem, and is protected until the operator settles it. Code that replaces a copy calls
//!   `record_replacement` in `replaced_copies.rs`.
//! - A sticky slot never chooses one of several copies while another would stay unused.
//! - Between the stop on the source and the switch, no task may start on either node.

pub mod anonymous;
mod anonymous_records;
mod awaited_report;
pub mod binding;
pub mod commands;
pub(crate) mod conditions;
mod contents;
mod copy_backup;
pub mod departures;
mod first_start;
pub mod global_copies;
mod global_users;
pub mod image_volumes;
mod lasting_data;
pub mod members;
pub mod missing_data;
mod mount_plan;
pub mod mounts;
pub mod obstacle;
pub(crate) mod queries;
pub mod records;
pub mod replaced_copies;
mod shared_copies;
mod sole_writer;
pub(crate) mod stack_files;
pub mod unclaimed_writes;
pub(crate) mod upkeep;
pub(crate) mod users;
mod wait_advice;
pub mod warnings;
pub mod writers;

pub use anonymous::{keeps_anonymous_volumes, slot_volumes, task_mounts};
pub use anonymous_records::{slot_holders, take_over_volumes};
pub use awaited_report::AwaitedReport;
pub use commands::{
    VolumeError, adopt_slot_volume, adopt_volume, forget_volume, warn_of_forgotten_writer,
};
pub use conditions::{
    UnsettledCopy, claimed_copies, existing_volumes, record_conditions, release_unused_copies,
    unsettled_copies, withdraw_blank_reports,
};
pub use copy_backup::backup_of;
pub use first_start::has_unrecorded_start;
pub use image_volumes::{first_start_timeout, image_volume_rules, keeps_image_volumes};
pub use lasting_data::has_lasting_data;
pub use members::has_backup_name;
pub use missing_data::{advise_restore, last_awaited_backup};
pub use mounts::{
    awaits_volumes, group_claims, has_anonymous_data, is_sticky, mounting_tasks,
    resolve_bound_volume, volume_users,
};
pub use queries::{global_uses, move_status, volume_uses};
pub use replaced_copies::{
    NewerCopy, awaits_copy_search, confirm_copies, end_copy_search, list_copies_to_confirm,
    newer_copies, record_replacement, require_known_age, require_not_older, start_copy_search,
    warn_of_cut_off_node,
};
pub use shared_copies::{SharedCopyError, check_shared_copies};
pub use sole_writer::{
    Concurrency, Filling, SecondWriterError, check_sole_writers, check_takeover,
};
pub use stack_files::{
    accept_listed_writers, awaits_unlisted_writer, check_unlisted_takeover, track_writers,
};
pub use upkeep::{
    UNUSED_RECORDS_MAX, awaits_volume_search, prune_volume_records, record_search,
    volumes_to_search,
};
pub use warnings::{
    UnresolvedVolume, autoscale_warning, check_sticky_spec, contested_sticky_data, volume_warning,
};
pub use writers::{contested_data, exclusive_data};
