//! Stores the durable state of one Raft member: log, vote, snapshots, and the keys that encrypt
//! them.
//!
//! For example, the leader sends entry 812 to a follower. The follower's log encrypts the entry,
//! writes it and syncs the disk before Raft acknowledges it. After a power cut the log opens with
//! entry 812, and verifies every entry before Raft uses any of them.
//!
//! This crate decides the layout on disk, when a write is durable, and whether stored data can be
//! trusted. It is generic over openraft's type configuration and does not interpret entries.
//!
//! ```text
//! <dir>/dek.json      data key; sealed with the key-encryption key when autolock is on
//! <dir>/log/          sled: entries in chunks, vote, last purged and last committed log id
//! <dir>/log/journal   the newest changes, until sled itself is synced
//! <dir>/log/values/   large entries, of which sled has only the location
//! <dir>/log.mark      a lower bound for the content of the database
//! <dir>/snapshots/    one plain file per snapshot, encrypted in chunks
//! ```
//!
//! Invariants:
//!
//! - An entry or a vote is acknowledged only after an `fdatasync` of the journal or the database.
//!   sled's `flush` is not durable on Linux.
//! - One thread performs all writes, in order. Queued writes share one sync. The thread stops
//!   writing at the first failure.
//! - Every record is authenticated with its kind and index. A record that fails is an error, never
//!   skipped, repaired or partly read.
//! - The log has no holes. An entry exists once its first chunk does, which is written last, and
//!   the log shrinks only from its ends.
//! - A rollback of the database is detected. sled silently discards data after damage, and the mark
//!   reveals the loss.
//! - Purged entries are deleted only after the purge itself is durable.
//! - The data key exists only in `dek.json` and in the memory of this process.
//! - A large entry is synced before its location is stored, so no location outlives its entry in a
//!   power cut.
//! - The space for removals is allocated inside sled's file (`reserve.rs`), because a task takes
//!   freed space at once.
//! - The log is purged only up to the newest snapshot file, so a restart always finds the whole
//!   state.
//! - A vote never completes before an earlier append, because openraft then acknowledges that
//!   append too.
//!
//! The crate never repairs a log. The manager calls [`set_aside`] or [`wipe`] on a damaged log and
//! rejoins *as a new member*, because a member that lost its vote could vote twice.
//!
//! sled reports damaged pages by panicking. This crate catches those panics, which requires
//! `panic = "unwind"` (the default).
//!
//! # Where to look
//!
//! `sled_backend/value_log.rs` appends each entry of 16 KiB or more to a plain file, because sled
//! rewrites each value about three times.

mod backend;
mod codec;
mod error;
mod files;
mod ids;
mod keys;
mod log;
mod reserve;
mod seal;
mod sled_backend;
mod snapshot;
mod sync_time;
mod usage;
mod view;
mod wipe;
mod writer;

pub use backend::{LogBackend, MetaKey, PurgeStep, StoredRecord, StoredRecords};
pub use codec::DecodeError;
pub use error::LogError;
pub use files::FileError;
pub use ids::{LeaderId, LogId, LogTypes, Vote, log_id};
pub use keys::{Kek, Keys, KeysError};
pub use log::{LogReader, RaftLog};
pub use reserve::LogReserve;
pub use sled_backend::SledBackend;
pub use snapshot::{
    SnapshotError, SnapshotReader, SnapshotSink, SnapshotStore, SnapshotWriter, StoredSnapshot,
};
pub use sync_time::SyncTime;
pub use usage::LogUsage;
pub use wipe::{set_aside, wipe};
pub use writer::LogStatus;
