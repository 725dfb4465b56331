//! Runs one step on many hosts.

use futures_util::future::join_all;
use tokio::sync::Semaphore;

/// Further hosts wait. By default the sshd of a jump host drops connections when ten are logging
/// in.
const CONCURRENT_HOSTS_MAX: usize = 8;

/// Runs `step` for several items at once, and returns the results in the order of `items`.
pub async fn for_each_host<T, F: Future>(
    items: impl IntoIterator<Item = T>,
    step: impl FnMut(T) -> F,
) -> Vec<F::Output> {
    let slots = &Semaphore::new(CONCURRENT_HOSTS_MAX);
    let steps = items.into_iter().map(step).map(|step| async move {
        let _slot = slots.acquire().await;
        step.await
    });
    join_all(steps).await
}
