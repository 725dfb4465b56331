//! Saves and restores data in restic repositories. An agent or a manager starts this program for
//! one operation.
//!
//! For example, the backup of the volume `db` on node n2 has two processes. The one on n2 reads a
//! frozen copy, and sends the chunks that the repository lacks. The one on the leader checks them,
//! stores them in the bucket, and writes the snapshot.
//!
//! Before the freeze, two such processes run the *preload*: they store the chunks of the files that
//! have no writer, and no snapshot.
//!
//! `node` turns files and streams into packs. `server` runs on the leader, and alone reaches the
//! target.
//!
//! Invariants:
//! - A node adds only verified blobs that the repository lacks. The server writes each index and
//!   each snapshot (`server/append.rs`).
//! - A pack is written before its index, and an index before its snapshot. So the process may end
//!   at any point, and takes no lock.
//! - Only the epoch that owns the target saves or deletes a backup (`repository/epochs.rs`).
//! - A pack is deleted a day after backups stopped using it, and only if no snapshot needs it then
//!   (`server/prune.rs`). So the cleanup of a deposed leader is harmless without a lock.
//! - The server compares each pack with the limit of its stack before it stores the pack
//!   (`server/append.rs`).
//! - Each blob that is read is compared with its ID (`repository/pack.rs`).
//! - Each reader of a node's or the target's bytes has a size limit. `docs/security.md` lists them.
//! - Each of these readers also has a fuzz target.
//! - No process holds the parsed entries of a whole directory, which may be a million.
//! - A hole is never read or hashed (`repository/zeros.rs`), because a task creates terabytes of
//!   them in an instant.
//! - Only `upgrade/` knows how the backups of earlier releases differ.
//!
//! # Where to look
//!
//! The server reaches the target through `repository/` and `store/`. The daemons use
//! `crates/backup/job`, so only this program links `rustic_core` and `object_store`.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests work in their own directories")
)]

mod error;
mod upgrade;

mod repository;
mod store;

mod messages;
mod node;
mod server;

mod control;
mod job;

pub mod fuzzing;
#[cfg(test)]
mod tests;

pub use control::run as serve_job;
