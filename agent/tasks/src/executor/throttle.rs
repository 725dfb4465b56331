//! Limits the concurrent operations of one kind on the engine.
//!
//! An operation is slow because the host is overloaded, or because it waits for something of its
//! own, such as a network file system. Only in the second case may another one begin.

#![expect(clippy::disallowed_methods, reason = "these files are the kernel's")]

use std::{sync::Arc, time::Duration};
use swarm_engine::{Engine, Patience};
use swarm_protocol::StartPriority;
use tokio::{
    sync::{Mutex, Semaphore},
    time::{Instant, sleep, sleep_until, timeout},
};

pub(super) const SLOW_AFTER: Duration = Duration::from_secs(2);
/// On a host that is always busy, an operation that hangs blocks the others for this time.
const PERMIT_HOLD_MAX: Duration = Duration::from_secs(600);
/// An idle engine needs about a fifth of this time for `/version`, which starts two programs.
const IDLE_RESPONSE_MAX: Duration = Duration::from_millis(200);
/// The pause after a slow probe is this many times as long as the probe.
const PAUSE_FACTOR: u32 = 10;
/// A disk is busy if processes wait for it for a larger share of the time.
const IO_PRESSURE_PERCENT_MAX: f64 = 20.0;
/// The disk of a database host is always busy, so that explains only a wait of this length.
const DISK_WAIT_MAX: Duration = Duration::from_secs(20);

pub(super) struct Throttle {
    permits: Semaphore,
    /// Admits one [`StartPriority::Later`] at a time to the queue of `permits`, so those yield and
    /// still never starve.
    later_turn: Mutex<()>,
    load: Option<LoadProbe>,
}

impl Throttle {
    /// Without a probe, each slow operation gives up its permit.
    pub(super) fn new(permits: usize, load: Option<LoadProbe>) -> Self {
        Self { permits: Semaphore::new(permits), later_turn: Mutex::default(), load }
    }

    pub(super) async fn run<T>(&self, priority: StartPriority, work: impl Future<Output = T>) -> T {
        let turn = if priority == StartPriority::Later {
            Some(self.later_turn.lock().await)
        } else {
            None
        };
        let permit = self.permits.acquire().await.expect("the semaphore is never closed");
        drop(turn);

        let mut work = std::pin::pin!(work);
        tokio::select! {
            biased;
            done = &mut work => return done,
            _ = timeout(PERMIT_HOLD_MAX, self.wait_until_blocking_idle_host()) => drop(permit),
        }
        work.await
    }

    async fn wait_until_blocking_idle_host(&self) {
        let started_at = Instant::now();
        loop {
            sleep(SLOW_AFTER).await;
            let Some(load) = &self.load else { return };

            let waits_for_disk = started_at.elapsed() < DISK_WAIT_MAX
                && read_io_pressure().is_some_and(|percent| percent > IO_PRESSURE_PERCENT_MAX);
            if self.permits.available_permits() == 0 && !waits_for_disk && load.is_idle().await {
                return;
            }
        }
    }
}

/// Measures whether the engine could do more work. Clones share one request at a time.
#[derive(Clone)]
pub(super) struct LoadProbe {
    engine: Engine,
    next_probe_at: Arc<Mutex<Instant>>,
}

impl LoadProbe {
    pub(super) fn new(engine: &Engine) -> Self {
        Self {
            engine: engine.with_patience(Patience::UntilLost),
            next_probe_at: Arc::new(Mutex::new(Instant::now())),
        }
    }

    /// Dropping the future does not cancel the request.
    async fn is_idle(&self) -> bool {
        let mut next_probe_at = Arc::clone(&self.next_probe_at).lock_owned().await;
        sleep_until(*next_probe_at).await;

        let request = self.engine.system_version().response();
        let probe = tokio::spawn(async move {
            let started_at = Instant::now();
            let response = request.await;

            *next_probe_at = Instant::now() + PAUSE_FACTOR * started_at.elapsed();
            response.is_ok() && started_at.elapsed() < IDLE_RESPONSE_MAX
        });
        probe.await.unwrap_or(false)
    }
}

/// Returns `None` on a kernel without pressure stall information.
fn read_io_pressure() -> Option<f64> {
    let pressure = std::fs::read_to_string("/proc/pressure/io").ok()?;
    let percent = pressure.strip_prefix("some avg10=")?.split(' ').next()?;
    percent.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use StartPriority::{First, Later};
    use futures_util::future::join_all;

    /// Returns the second at which each operation begins.
    async fn run_all(
        load: Option<LoadProbe>,
        seconds: u64,
        priorities: &[StartPriority],
    ) -> Vec<u64> {
        let throttle = Throttle::new(1, load);
        let start = Instant::now();
        let work = async || {
            let began = start.elapsed().as_secs();
            sleep(Duration::from_secs(seconds)).await;
            began
        };
        join_all(priorities.iter().map(|priority| throttle.run(*priority, work()))).await
    }

    #[tokio::test(start_paused = true)]
    async fn further_replicas_yield() {
        assert_eq!(
            run_all(None, 1, &[Later, Later, Later, Later, First, First]).await,
            [0, 1, 4, 5, 2, 3]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_operation_keeps_its_permit_unless_the_engine_is_idle() {
        let silent = || Some(LoadProbe::new(&Engine::at("unix:///nonexistent").unwrap()));
        assert_eq!(run_all(silent(), 180, &[First; 3]).await, [0, 180, 360]);
        assert_eq!(run_all(silent(), 900, &[First; 2]).await, [0, PERMIT_HOLD_MAX.as_secs()]);
        assert_eq!(run_all(None, 180, &[First; 3]).await, [0, 2, 4]);
    }
}
