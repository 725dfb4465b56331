//! Repeats an idempotent attempt until it succeeds. Each wait has a limit.

use crate::error::{CliError, CliResult};
use crate::output::warn;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Outlasts the election of a leader, also in Docker's swarm.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Covers several elections of Docker's managers, which take up to 20 s each.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// A long wait prints its reason this often.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// Covers an election and a restart of the agent.
pub const OUTAGE_MAX: Duration = Duration::from_secs(180);
/// Parts of Docker's texts for an election, and for a local manager that restarts or is too slow to
/// report its status.
const OUTAGES: [&str; 2] = ["The swarm does not have a leader", "Manager is being prepared"];

struct Pace {
    /// A request on a connection to a rebooted host may never end.
    attempt_timeout: Duration,
    /// The pause between two attempts grows with the wait, from a twentieth of this.
    interval_max: Duration,
}

/// For a wait that adds to the interruption of a service.
pub async fn poll<T>(limit: Duration, attempt: impl AsyncFnMut() -> CliResult<T>) -> CliResult<T> {
    let pace = Pace { attempt_timeout: REQUEST_TIMEOUT, interval_max: Duration::from_millis(200) };
    repeat(limit, pace, attempt).await
}

/// For a step that may fail during an election. `action` follows "could not".
pub async fn retry<T>(action: &str, attempt: impl AsyncFnMut() -> CliResult<T>) -> CliResult<T> {
    let pace = Pace { attempt_timeout: STEP_TIMEOUT, interval_max: Duration::from_millis(500) };
    let result = repeat(STEP_TIMEOUT, pace, attempt).await;
    result.map_err(|error| {
        error.context(&format!("could not {action} within {} s", STEP_TIMEOUT.as_secs()))
    })
}

/// For a wait of minutes, in which each attempt may add a line to the host's log of sudo.
pub async fn wait_for<T>(
    subject: &str,
    limit: Duration,
    attempt: impl AsyncFnMut() -> CliResult<T>,
) -> CliResult<T> {
    let pace = Pace { attempt_timeout: REQUEST_TIMEOUT * 2, interval_max: Duration::from_secs(3) };
    let result = repeat(limit, pace, attempt).await;
    result.map_err(|error| error.context(&format!("timed out waiting for {subject}")))
}

/// For a read that follows work which the next leader continues. Any other error is final.
pub async fn outlast_outage<T>(mut read: impl AsyncFnMut() -> CliResult<T>) -> CliResult<T> {
    let attempt = async || match read().await {
        Err(error) if OUTAGES.iter().any(|text| error.to_string().contains(text)) => Err(error),
        result => Ok(result),
    };

    let pace = Pace { attempt_timeout: Duration::MAX, interval_max: Duration::from_secs(1) };
    repeat(OUTAGE_MAX, pace, attempt).await?
}

/// Returns the first success, or the first error after `limit`.
async fn repeat<T>(
    limit: Duration,
    pace: Pace,
    mut attempt: impl AsyncFnMut() -> CliResult<T>,
) -> CliResult<T> {
    let started_at = Instant::now();
    let mut reported_at = started_at;

    loop {
        let error = match within(pace.attempt_timeout, attempt()).await {
            Err(error) if started_at.elapsed() < limit => error,
            result => return result,
        };

        if reported_at.elapsed() >= REPORT_INTERVAL {
            warn(&format!("Still waiting: {error}"));
            reported_at = Instant::now();
        }
        sleep((started_at.elapsed() / 4).clamp(pace.interval_max / 20, pace.interval_max)).await;
    }
}

pub async fn within<T, E: Into<CliError>>(
    limit: Duration,
    work: impl Future<Output = Result<T, E>>,
) -> CliResult<T> {
    timeout(limit, work)
        .await
        .map_err(|_| format!("no result within {} s", limit.as_secs()))?
        .map_err(Into::into)
}

/// A failure cancels no other request, which could otherwise take effect after the caller has moved
/// on.
pub async fn complete_all(
    work: impl Iterator<Item = impl Future<Output = CliResult>>,
) -> CliResult {
    let mut errors = Vec::from_iter(join_all(work).await.into_iter().filter_map(Result::err));
    errors.dedup_by_key(|error| error.to_string());
    CliError::join(errors)
}

pub fn require(condition: bool, problem: impl Into<String>) -> CliResult {
    if condition { Ok(()) } else { Err(CliError::new(problem)) }
}
