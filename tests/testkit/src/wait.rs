//! Polls a condition until it holds or a timeout expires.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};

/// The pause is short compared with what tests wait for.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// The pause is this many times as long as the probe, within its limits.
static PAUSE_PER_PROBE: AtomicU32 = AtomicU32::new(0);

/// Makes all later waits of this process pause longer after a slow probe, which leaves the CPU to
/// the daemons. Benchmarks need precise times, and do not call it.
pub fn back_off_slow_probes() {
    PAUSE_PER_PROBE.store(4, Ordering::Relaxed);
}

/// Calls `probe` until it returns `Ok`, and returns its value. The probe runs at least once.
///
/// An `Err` from the probe means "not yet". After `timeout` the error names `what` and includes the
/// probe's last error.
pub fn until<T>(what: &str, timeout: Duration, mut probe: impl FnMut() -> Result<T>) -> Result<T> {
    let start = Instant::now();
    loop {
        let probed_at = Instant::now();
        match probe() {
            Ok(value) => return Ok(value),
            Err(reason) if start.elapsed() >= timeout => {
                return Err(anyhow!("{what}: not within {timeout:?}: {reason:#}"));
            }
            Err(_) => std::thread::sleep(
                (PAUSE_PER_PROBE.load(Ordering::Relaxed) * probed_at.elapsed())
                    .clamp(PAUSE_MIN, PAUSE_MAX),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_value_of_the_first_success_is_returned() {
        let mut calls = 0;
        let value = until("three calls", Duration::from_secs(5), || {
            calls += 1;
            anyhow::ensure!(calls >= 3, "only {calls}");
            Ok(calls)
        });
        assert_eq!(value.unwrap(), 3);
    }

    #[test]
    fn a_timeout_names_the_condition_and_the_last_error() {
        let error = until::<()>("the moon", Duration::ZERO, || Err(anyhow!("still cheese")));
        assert_eq!(error.unwrap_err().to_string(), "the moon: not within 0ns: still cheese");
    }
}
