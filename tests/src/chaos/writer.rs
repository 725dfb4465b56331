//! Creates configs continuously during the faults and records the acknowledged ones.

use serde_json::json;
use std::{
    sync::{
        Mutex, RwLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};
use swarm_testkit::{Cluster, Request};

/// The pause between two writes of one writer. The test does not measure speed.
const PAUSE: Duration = Duration::from_millis(50);
/// Some configs are large, so that the managers take snapshots and purge the log during the faults.
const LARGE_EVERY: u64 = 400;

/// Returns the content of config `number` in base64: 6 bytes or 960 KB.
fn content(number: u64) -> String {
    format!("{number:08}").repeat(if number.is_multiple_of(LARGE_EVERY) { 160_000 } else { 1 })
}

/// Whether a config has the content that its writer gave it.
pub(super) fn is_intact(name: &str, data: &str) -> bool {
    name.split_once('-')
        .and_then(|(_, number)| number.parse().ok())
        .is_some_and(|number| content(number) == data)
}

#[derive(Debug, Default)]
pub(super) struct WriteRecorder {
    acknowledged: Mutex<Vec<(Instant, String)>>,
    unknown: AtomicUsize,
    /// A writer holds it for reading during each request.
    pause: RwLock<()>,
}

impl WriteRecorder {
    /// Writes through one manager until `stop` is set.
    pub(super) fn write(&self, cluster: &Cluster, through: u8, stop: &AtomicBool) {
        for number in 0_u64.. {
            if stop.load(Ordering::Relaxed) {
                return;
            }
            let name = format!("w{through}-{number}");
            let body = json!({"Name": name, "Data": content(number)});
            let running = self.pause.read().expect("the lock is not poisoned");
            let response = cluster.api(through, &Request::post("/configs/create", &body));
            drop(running);
            if response.is_ok_and(|response| response.status == 201) {
                self.acknowledged
                    .lock()
                    .expect("the lock is not poisoned")
                    .push((Instant::now(), name));
            } else {
                self.unknown.fetch_add(1, Ordering::Relaxed);
            }
            thread::sleep(PAUSE);
        }
    }

    /// Runs `work` while no write is in flight.
    pub(super) fn while_paused<T>(&self, work: impl FnOnce() -> T) -> T {
        let _paused = self.pause.write().expect("the lock is not poisoned");
        work()
    }

    /// Returns the names of the configs whose creation returned 201.
    pub(super) fn acknowledged(&self) -> Vec<String> {
        self.acknowledged
            .lock()
            .expect("the lock is not poisoned")
            .iter()
            .map(|(_, name)| name.clone())
            .collect()
    }

    /// Counts the writes that were rejected or got no response. They may or may not be stored.
    pub(super) fn unknown(&self) -> usize {
        self.unknown.load(Ordering::Relaxed)
    }

    /// The longest time between two acknowledged writes.
    pub(super) fn longest_gap(&self) -> Duration {
        let mut times: Vec<_> = self
            .acknowledged
            .lock()
            .expect("the lock is not poisoned")
            .iter()
            .map(|(at, _)| *at)
            .collect();
        times.sort();
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }
}
