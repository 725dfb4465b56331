//! Computes exponential retry delays. The caller sleeps and supplies any randomness.

use std::time::Duration;

/// A retry delay that doubles after each failure, up to a maximum.
#[derive(Debug, Clone)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    increment: Duration,
    failures: u32,
}

impl Backoff {
    #[must_use]
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, increment: Duration::ZERO, failures: 0 }
    }

    /// Adds `increment` after each doubling, as the agent of `SwarmKit` does.
    #[must_use]
    pub const fn with_increment(self, increment: Duration) -> Self {
        Self { increment, ..self }
    }

    #[must_use]
    pub const fn max_delay(&self) -> Duration {
        self.max
    }

    /// Returns the delay after `failures` consecutive failures, for callers that count failures
    /// themselves.
    #[must_use]
    pub fn delay_after(&self, failures: u32) -> Duration {
        let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
        (self.first + self.increment)
            .saturating_mul(factor)
            .saturating_sub(self.increment)
            .min(self.max)
    }

    /// Records a failure and returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        self.delay_after(self.failures)
    }

    /// Like [`Self::next_delay`], scaled by the random fraction `jitter` (0 to 1).
    pub fn next_jittered_delay(&mut self, jitter: f64) -> Duration {
        self.next_delay().mul_f64(jitter.clamp(0.0, 1.0))
    }

    /// Like [`Self::next_delay`], shortened by up to half. Callers with different seeds do not
    /// retry at the same time.
    pub fn next_seeded_delay(&mut self, seed: u64) -> Duration {
        let half = self.next_delay() / 2;
        // The multiplier is that of splitmix64.
        let hash = (seed ^ u64::from(self.failures)).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 40;
        half + half.mul_f64(hash as f64 / f64::from(1 << 24))
    }

    /// Records a success: the next delay is the first one again.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Duration = Duration::from_millis(100);
    const LONGEST: Duration = Duration::from_secs(10);

    #[test]
    fn delays_double_up_to_the_maximum_and_reset_after_a_success() {
        for seed in [0, 1, 77, u64::MAX] {
            let mut backoff = Backoff::new(FIRST, LONGEST);
            let waits: Vec<Duration> = (0..40).map(|_| backoff.next_seeded_delay(seed)).collect();
            assert!(waits[0] >= FIRST / 2 && waits[0] <= FIRST);
            assert!(waits.iter().all(|wait| *wait <= LONGEST));
            assert!(waits[10..].iter().all(|wait| *wait >= LONGEST / 2));
            backoff.reset();
            assert!(backoff.next_seeded_delay(seed) <= FIRST);
        }
    }
}
