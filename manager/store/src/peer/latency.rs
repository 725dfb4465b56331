//! Estimates how far this manager is from a majority of the voters. The timeouts between managers
//! grow with that distance.
//!
//! A distant minority does not count. Managers that form a majority on one LAN therefore keep their
//! fast failover.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

/// The lowest of this many samples counts, so that a handshake, a lost packet or a busy moment
/// changes no timeout.
const SAMPLES: usize = 3;
/// TCP needs up to two round trips to replace a lost packet, and may lose it several times in a
/// row.
const ROUND_TRIPS_PER_MARGIN: u32 = 8;
/// From this round trip on, waiting for the previous entry costs a write more than a larger batch
/// saves.
const DISTANT_ROUND_TRIP_MIN: Duration = Duration::from_millis(50);

/// Cheap to clone. The latency is zero until enough samples exist.
#[derive(Debug, Clone, Default)]
pub struct QuorumLatency(Arc<Mutex<[Duration; SAMPLES]>>);

impl QuorumLatency {
    /// Records the round trips to the other voters that responded, in ascending order. Without a
    /// quorum the estimate stays.
    pub fn record(&self, round_trips: &[Duration], voters: usize) {
        // This manager is a voter too, with a round trip of zero.
        let Some(sample) = std::iter::once(&Duration::ZERO).chain(round_trips).nth(voters / 2)
        else {
            return;
        };

        let mut samples = self.0.lock().expect("the lock is not poisoned");
        samples.rotate_right(1);
        samples[0] = *sample;
    }

    pub fn round_trip(&self) -> Duration {
        self.0.lock().expect("the lock is not poisoned").iter().min().copied().unwrap_or_default()
    }

    pub fn is_distant(&self) -> bool {
        self.round_trip() >= DISTANT_ROUND_TRIP_MIN
    }

    /// Returns the time to add to a timeout that suits a LAN.
    pub fn margin(&self) -> Duration {
        ROUND_TRIPS_PER_MARGIN * self.round_trip()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn estimate_ms(rounds: &[&[u64]], voters: usize) -> u128 {
        let latency = QuorumLatency::default();
        for round in rounds {
            latency
                .record(&Vec::from_iter(round.iter().copied().map(Duration::from_millis)), voters);
        }
        latency.round_trip().as_millis()
    }

    #[test]
    fn only_the_nearest_majority_counts() {
        assert_eq!(estimate_ms(&[&[1, 400][..]; 3], 3), 1);
        assert_eq!(estimate_ms(&[&[1, 200, 400, 400][..]; 3], 5), 200);
    }

    #[test]
    fn a_short_delay_and_a_lost_quorum_change_nothing() {
        assert_eq!(estimate_ms(&[&[1], &[900], &[900]], 3), 1);
        assert_eq!(estimate_ms(&[&[400], &[400], &[400], &[]], 3), 400);
    }
}
