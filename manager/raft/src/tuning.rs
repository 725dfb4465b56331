//! Defines the timeouts and limits of Raft.

use std::{ops::Range, time::Duration};

/// A proposal or a linearizable read fails after this time without a quorum.
pub const QUORUM_TIMEOUT: Duration = Duration::from_secs(8);

/// A learner that lags by at most this many entries becomes a voter.
pub(crate) const CATCH_UP_LAG_MAX: u64 = 100;

/// The defaults suit a LAN. A failover takes the lease (`election_ms.end`) plus a random election
/// timeout, about 0.9 s. They caused no spurious elections on a loaded machine. Distance and slow
/// disks lengthen the timeouts without a setting.
#[derive(Debug, Clone)]
pub struct Tuning {
    pub heartbeat_ms: u64,
    /// A follower without a heartbeat for a random time in this range stands for election.
    pub election_ms: Range<u64>,
    /// Log entries between two snapshots. Zero follows the cluster spec.
    pub snapshot_interval: u64,
    /// Log bytes between two snapshots. The size of the newest snapshot applies if it is larger, so
    /// that snapshots never cause more writes than the log.
    pub snapshot_interval_bytes: u64,
    /// Changes of objects between two snapshots. Half the number of tasks applies if it is larger.
    pub snapshot_interval_changes: u64,
    /// Entries kept behind a snapshot for slow followers. Zero follows the cluster spec.
    pub entries_for_slow_followers: u64,
    /// Limits the bytes of those entries. Slower followers receive the snapshot.
    pub bytes_for_slow_followers: u64,
    /// Whether the leader resends acknowledged entries that a follower has lost, as after the
    /// rollback of a virtual machine. Otherwise a debug build panics, and a release build repeats
    /// one rejected request without a delay.
    pub allows_log_reversion: bool,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            heartbeat_ms: 100,
            election_ms: 300..500,
            snapshot_interval: 0,
            snapshot_interval_bytes: 64 << 20,
            snapshot_interval_changes: 100_000,
            entries_for_slow_followers: 0,
            bytes_for_slow_followers: 32 << 20,
            allows_log_reversion: true,
        }
    }
}
