//! Repeats a step until a swarm has reached the state that the step needs.

use crate::error::{CliError, CliResult};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Covers several elections of Docker's managers, which take up to 20 s each.
const TIMEOUT: Duration = Duration::from_secs(120);
const INTERVAL_MIN: Duration = Duration::from_millis(50);
const INTERVAL_MAX: Duration = Duration::from_millis(500);

/// Returns the first success, or the last error after the timeout. `attempt` must be idempotent. `action` follows "could not".
pub(super) async fn retry<T>(action: &str, attempt: impl AsyncFn() -> CliResult<T>) -> CliResult<T> {
    let deadline = Instant::now() + TIMEOUT;
    let mut last_error = CliError::new("no response");
    let mut interval = INTERVAL_MIN;
    while Instant::now() < deadline {
        match timeout_at(deadline, attempt()).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => last_error = error,
            Err(_) => break,
        }
        sleep(interval).await;
        interval = INTERVAL_MAX.min(interval * 2);
    }
    Err(last_error.context(&format!("could not {action} within {} s", TIMEOUT.as_secs())))
}

pub(super) fn require(condition: bool, problem: impl Into<String>) -> CliResult {
    if condition { Ok(()) } else { Err(CliError::new(problem)) }
}
