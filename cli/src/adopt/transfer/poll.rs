//! Bounds the waits of a move.

use crate::error::{CliError, CliResult};
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Outlasts the election of a leader in either swarm.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The first waits of a switch add to the interruption of a service.
const INTERVAL_MIN: Duration = Duration::from_millis(10);
const INTERVAL_MAX: Duration = Duration::from_millis(200);

/// Repeats `attempt` until it succeeds. Returns its last error after `limit`.
pub(super) async fn poll<T>(limit: Duration, mut attempt: impl AsyncFnMut() -> CliResult<T>) -> CliResult<T> {
    let started = Instant::now();
    loop {
        match within(REQUEST_TIMEOUT, attempt()).await {
            Err(_) if started.elapsed() < limit => sleep((started.elapsed() / 4).clamp(INTERVAL_MIN, INTERVAL_MAX)).await,
            result => return result,
        }
    }
}

pub(super) async fn within<T, E: Into<CliError>>(limit: Duration, work: impl Future<Output = Result<T, E>>) -> CliResult<T> {
    timeout(limit, work).await.map_err(|_| format!("no response within {} s", limit.as_secs()))?.map_err(Into::into)
}

/// A failure cancels no other request, which could otherwise take effect during the move back.
pub(super) async fn complete_all(work: impl Iterator<Item = impl Future<Output = CliResult>>) -> CliResult {
    CliError::join(join_all(work).await.into_iter().filter_map(Result::err).collect())
}
