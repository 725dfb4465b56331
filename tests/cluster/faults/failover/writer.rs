//! Creates configs continuously and records the acknowledged ones.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use swarm_testkit::{Cluster, Request, Response};
use swarm_tests::{LONG_TIMEOUT, texts_at};

use super::MANAGERS;

/// The pause between two writes of one writer. The test does not measure speed.
const PAUSE: Duration = Duration::from_millis(10);

#[derive(Default)]
pub(crate) struct WriteRecorder {
    acknowledged: Mutex<Vec<(Instant, String)>>,
    stop: AtomicBool,
}

impl WriteRecorder {
    /// Writes through one manager until [`Self::stop`] is called.
    pub(crate) fn write(&self, cluster: &Cluster, through: u8, prefix: &str) {
        for number in 0_u64.. {
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            // Each attempt has its own name, because a failed write may still have been committed.
            let name = format!("{prefix}-{through}-{number}");
            if write_one(cluster, through, &name).is_ok_and(|response| response.status == 201) {
                self.acknowledged
                    .lock()
                    .expect("the lock is not poisoned")
                    .push((Instant::now(), name));
            }
            thread::sleep(PAUSE);
        }
    }

    /// Runs `action` while one writer per manager writes.
    pub(crate) fn during<T>(
        &self,
        cluster: &Cluster,
        prefix: &str,
        action: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        thread::scope(|scope| {
            for number in 1..=MANAGERS {
                scope.spawn(move || self.write(cluster, number, prefix));
            }
            let result = self.wait_for_more(cluster, 10).and_then(|()| action());
            let result = result.and_then(|value| self.wait_for_more(cluster, 10).map(|()| value));
            self.stop();
            result
        })
    }

    /// Waits until `count` more writes are acknowledged.
    pub(crate) fn wait_for_more(&self, cluster: &Cluster, count: usize) -> Result<()> {
        let written = || self.acknowledged.lock().expect("the lock is not poisoned").len();
        let expected = written() + count;
        cluster.until("more writes", LONG_TIMEOUT, || {
            ensure!(written() >= expected, "{} of {expected}", written());
            Ok(())
        })
    }

    pub(crate) fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    /// Returns the longest time between two acknowledged writes, which is the outage that a client
    /// sees.
    pub(crate) fn longest_gap(&self) -> Duration {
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

    /// The names that were acknowledged.
    pub(crate) fn names(&self) -> BTreeSet<String> {
        self.acknowledged
            .lock()
            .expect("the lock is not poisoned")
            .iter()
            .map(|(_, name)| name.clone())
            .collect()
    }
}

pub(crate) fn write_one(cluster: &Cluster, through: u8, name: &str) -> Result<Response> {
    cluster.api(
        through,
        &Request::post("/configs/create", &json!({"Name": name, "Data": "d3JpdHRlbg=="})),
    )
}

/// Checks that every manager has these writes.
pub(crate) fn expect_on_all_managers(cluster: &Cluster, names: &BTreeSet<String>) -> Result<()> {
    for number in 1..=MANAGERS {
        let found = config_names(cluster, number)?;
        let lost: Vec<_> = names.difference(&found).collect();
        ensure!(lost.is_empty(), "h{number} does not know writes that were acknowledged: {lost:?}");
    }
    Ok(())
}

/// Returns the names of the configs on one manager.
pub(crate) fn config_names(cluster: &Cluster, number: u8) -> Result<BTreeSet<String>> {
    let response = cluster.api(number, &Request::get("/configs"))?;
    ensure!(response.status == 200, "{response}");
    Ok(texts_at(response.json()?.as_array().context("not a list")?, "/Spec/Name"))
}
