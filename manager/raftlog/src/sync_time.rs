//! Measures how long the disk takes to sync, and decides whether it is slow.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Each sync contributes one eighth to the moving average.
const WEIGHT: u64 = 8;
/// A disk is slow above this average. A cluster change takes one or two syncs, an election three.
const SLOW: Duration = Duration::from_millis(100);
/// A slow disk counts as fast again below this average.
const FAST: Duration = Duration::from_millis(60);

/// Average time of a sync of the log; cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct SyncTime(Arc<SyncStats>);

#[derive(Debug, Default)]
struct SyncStats {
    average_us: AtomicU64,
    is_slow: AtomicBool,
}

impl SyncTime {
    /// The average of the last syncs; zero before the first one.
    pub fn average(&self) -> Duration {
        Duration::from_micros(self.0.average_us.load(Ordering::Relaxed))
    }

    /// Whether the disk is slow enough to warn the operator.
    pub fn is_slow(&self) -> bool {
        self.0.is_slow.load(Ordering::Relaxed)
    }

    /// Only the log's writer calls this, so the update need not be atomic.
    pub(crate) fn record(&self, took: Duration) {
        let took = u64::try_from(took.as_micros()).unwrap_or(u64::MAX / WEIGHT);
        let before = self.0.average_us.load(Ordering::Relaxed);
        let average = if before == 0 { took } else { (before * (WEIGHT - 1) + took) / WEIGHT };
        self.0.average_us.store(average, Ordering::Relaxed);

        let bound = if self.is_slow() { FAST } else { SLOW };
        self.0.is_slow.store(self.average() > bound, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_slow_when_most_syncs_are() {
        let time = SyncTime::default();
        let fast = Duration::from_millis(2);
        let slow = Duration::from_millis(130);
        time.record(fast);
        assert_eq!((time.average(), time.is_slow()), (fast, false));
        time.record(Duration::from_millis(700));
        assert!(!time.is_slow(), "one slow sync does not mark the disk as slow");
        (0..30).for_each(|_| time.record(slow));
        assert!(time.is_slow() && time.average() <= slow);
        (0..30).for_each(|_| time.record(fast));
        assert!(!time.is_slow());
    }
}
