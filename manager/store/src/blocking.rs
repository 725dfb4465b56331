//! Runs blocking work on a blocking thread, or inline in the simulation.

use std::sync::atomic::{AtomicBool, Ordering};
use tokio::task::JoinError;

static INLINE: AtomicBool = AtomicBool::new(false);

/// Makes this process run blocking work inline. The simulation needs that, because thread
/// scheduling is not deterministic.
pub fn enable_inline() {
    INLINE.store(true, Ordering::Relaxed);
}

#[must_use]
pub fn is_inline() -> bool {
    INLINE.load(Ordering::Relaxed)
}

/// Runs `work`. Fails if it panics or the runtime is shutting down.
pub async fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    if is_inline() { Ok(work()) } else { tokio::task::spawn_blocking(work).await }
}
