//! The node's part of a backup and of a restore. The program `swarm-backup` reads and writes the
//! repository.
//!
//! Invariants:
//! - A snapshot has the files of one instant, or the whole output of a command that has succeeded.
//! - Only `freeze_journal.rs` freezes a container, and it records the container first. So the
//!   freeze ends after any crash.
//! - A source that lacks a mount of its last snapshot gets no new one.
//! - A restore deletes only files that it has written itself.

mod cache_directory;
mod cgroup;
mod container_locks;
mod contents;
mod download;
mod dump;
mod freeze;
mod freeze_journal;
mod freezer;
mod frozen;
mod host_mounts;
mod idle_shares;
mod present_files;
mod relay;
mod restore;
mod restore_path;
mod save;
mod source;

#[cfg(test)]
mod tests;

pub(super) use cache_directory::CacheDirectory;
pub(super) use download::download;
pub(super) use dump::save_dump;
pub use freeze_journal::FreezeJournal;
pub use freezer::run_freezer;
pub use frozen::{
    ChunkId, ChunkStore, FileContents, FrozenContents, FrozenEntries, FrozenEntry, FrozenFiles,
    Preload,
};
pub(super) use idle_shares::IdleShares;
pub(super) use restore::{abort, restore};
pub(super) use save::{BackupGroup, back_up};
