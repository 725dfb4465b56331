//! How long the disk takes to make a write durable.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// A sync counts for this part of the average.
const WEIGHT: u64 = 8;
/// A disk is slow from here on: a change of the cluster takes one or two syncs, an election three.
const SLOW: Duration = Duration::from_millis(100);
/// And fast enough again below this time.
const FAST: Duration = Duration::from_millis(60);

/// Average time of a sync of the log; cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct SyncTime(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    average_us: AtomicU64,
    is_slow: AtomicBool,
}

impl SyncTime {
    /// The average of the last syncs; zero before the first one.
    pub fn average(&self) -> Duration {
        Duration::from_micros(self.0.average_us.load(Ordering::Relaxed))
    }

    /// Whether the operator should know of it.
    pub fn is_slow(&self) -> bool {
        self.0.is_slow.load(Ordering::Relaxed)
    }

    /// Counts a sync. Only the log's writer does.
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
        let (time, fast, slow) = (SyncTime::default(), Duration::from_millis(2), Duration::from_millis(130));
        time.record(fast);
        assert_eq!((time.average(), time.is_slow()), (fast, false));
        time.record(Duration::from_millis(700));
        assert!(!time.is_slow(), "one sync that takes long is no slow disk");
        (0..30).for_each(|_| time.record(slow));
        assert!(time.is_slow() && time.average() <= slow);
        (0..30).for_each(|_| time.record(fast));
        assert!(!time.is_slow());
    }
}
