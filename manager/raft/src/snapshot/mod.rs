//! Decides when a snapshot replaces the log, and sends snapshots to followers.

pub(crate) mod compaction;
pub(crate) mod stream;
