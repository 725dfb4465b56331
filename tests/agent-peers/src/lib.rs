//! Fakes of the agent's peers, a raw HTTP client, and helpers that wait with a deadline.
//!
//! For example, a test of the gateway puts an [`engine::FakeDockerd`] behind it, and sends its
//! requests with [`raw::call`]. A test of the session dials a [`cluster::FakeCluster`].

#![allow(clippy::unwrap_used, reason = "only tests use this crate")]

pub mod cluster;
pub mod engine;
pub mod raw;
pub mod stub_dockerd;

use std::time::Duration;

pub const DEADLINE: Duration = Duration::from_secs(60);

pub async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let end = tokio::time::Instant::now() + DEADLINE;
    while !condition() {
        assert!(tokio::time::Instant::now() < end, "timed out waiting for: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

pub async fn with_timeout<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(DEADLINE, future).await {
        Ok(value) => value,
        Err(_) => panic!("timed out waiting for: {what}"),
    }
}

/// Lets the next `span` of tokio's clock pass quickly. A paused clock would not do, because it jumps
/// to each deadline while a test waits for a socket.
pub fn hasten_clock(span: Duration) {
    const STEP: Duration = Duration::from_millis(100);

    tokio::spawn(async move {
        for _ in 0..span.div_duration_f32(STEP) as u32 {
            tokio::time::sleep(Duration::from_millis(5)).await;
            tokio::time::pause();
            tokio::time::advance(STEP).await;
            tokio::time::resume();
        }
    });
}
