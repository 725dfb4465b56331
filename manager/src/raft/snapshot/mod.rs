//! Decides when a snapshot replaces the log, and sends snapshots to followers.

pub(super) mod compaction;
pub(super) mod stream;
