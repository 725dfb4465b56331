//! Fakes of the agent's peers, a raw HTTP client, and helpers that wait with a deadline.

#![allow(dead_code, reason = "each test program uses its part")]

pub(crate) mod agent;
pub(crate) mod cluster;
pub(crate) mod engine;
pub(crate) mod gateway;
pub(crate) mod raw;

use std::time::Duration;

pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

pub(crate) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let end = tokio::time::Instant::now() + DEADLINE;
    while !condition() {
        assert!(tokio::time::Instant::now() < end, "timed out waiting for: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

pub(crate) async fn with_timeout<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(DEADLINE, future).await {
        Ok(value) => value,
        Err(_) => panic!("timed out waiting for: {what}"),
    }
}
