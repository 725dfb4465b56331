//! Copies, exports, imports, backs up, restores and measures the local volumes of one node. All
//! functions block.
//!
//! For example, the operator moves the volume `db` from node n1 to n2. A first pass copies its
//! files to a staging volume on n2 while the task runs. The task then stops, a final pass sends
//! what has changed, and n2 gives the files the name `db`. The old copy stays on n1.
//!
//! A manager opens a stream to the agent and sends one request of [`swarm_protocol::volumes`]. For
//! a move it relays the messages between two such streams.
//!
//! Invariants:
//! - All file work goes through `swarm_files::beneath`, because a container, another node or the
//!   owner of a bind can replace any name.
//! - A request reaches only what the manager has allowed, whatever its names stand for here
//!   (`node/scope.rs`).
//! - Data arrives in a staging volume, and gets its name by one rename after it is verified and
//!   synced (`node/staging.rs`).
//! - A move deletes only files that are unchanged since an earlier move copied them
//!   (`node/receipt.rs`).
//! - Outside of a node, a file has the ids that its container sees, so the nodes may differ in
//!   `userns-remap` (`tree/ids.rs`).
//! - A pass skips a file only if it had no writer and an old change time when it was read, because
//!   times do not reveal every write (`copy/stamp.rs`).
//! - A container is in the journal (`node/backups/freeze_journal.rs`) before a backup pauses it, so
//!   the freeze ends after any crash. The agent ignores the health checks that overlap it
//!   (`agent/tasks/src/executor/docker/frozen_health.rs`).
//!
//! # Where to look
//!
//! - `node/project_survey.rs` reports which paths and volumes of a Compose project a node has.
//! - `node/backups/frozen/` is the copy that a backup reads. `node/backups/` makes it in a process
//!   of its own, runs dump commands, and installs restores.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests work in their own directories")
)]

mod channel;
mod error;
mod tree;

mod archive;
mod copy;
mod node;

#[cfg(test)]
mod tests;

pub use archive::read_archive;
pub use node::last_exchange_attempt;
pub use node::{
    ChunkId, ChunkStore, FileContents, FrozenContents, FrozenEntries, FrozenEntry, FrozenFiles,
    Preload,
};
pub use node::{
    ComposeContainers, ContainerMounts, ContainerState, FreezeJournal, had_driver_options,
    run_freezer,
};
pub use node::{
    Container, CopyMarker, Engine, EngineVolume, LABEL_DESTINATION, NodeVolumes, VolumeDirectory,
    import_staging_name, is_blank_directory, last_sent_attempt, measure_volume, unfinished_import,
};
pub use node::{ImageVolumeRecord, Seed, SlotPath};
pub use tree::{SELINUX_XATTR, TreeBuilder, require_space, translate_foreign_ids};
