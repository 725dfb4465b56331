//! Waits for conditions while managers and hosts restart.

use crate::error::{CliError, CliResult};
use crate::output::warn;
use crate::service::progress::POLL_INTERVAL;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// A request on a connection to a rebooted host may never end.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);
/// An attempt may add a line to the host's log of sudo, so a long wait slows down.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(3);
/// A long wait prints its reason this often.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// Repeats `attempt` until it succeeds. The error after `limit` has the last failure.
pub(super) async fn wait_for<T>(subject: &str, limit: Duration, mut attempt: impl AsyncFnMut() -> CliResult<T>) -> CliResult<T> {
    let started_at = Instant::now();
    let mut reported_at = started_at;
    loop {
        let error = match within(ATTEMPT_TIMEOUT, attempt()).await {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        if started_at.elapsed() >= limit {
            return Err(error.context(&format!("timed out waiting for {subject}")));
        }
        if reported_at.elapsed() >= REPORT_INTERVAL {
            warn(&format!("Still waiting for {subject}: {error}"));
            reported_at = Instant::now();
        }
        sleep((started_at.elapsed() / 10).clamp(POLL_INTERVAL, POLL_INTERVAL_MAX)).await;
    }
}

pub(super) async fn within<T>(limit: Duration, step: impl Future<Output = CliResult<T>>) -> CliResult<T> {
    timeout(limit, step).await.map_err(|_| CliError::new(format!("no result within {} s", limit.as_secs())))?
}

pub(super) fn require(condition: bool, problem: impl Into<String>) -> CliResult {
    if condition { Ok(()) } else { Err(CliError::new(problem)) }
}
