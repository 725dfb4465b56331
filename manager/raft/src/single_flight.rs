//! Merges concurrent reads into one read-index request.

use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared, WeakShared},
};
use std::sync::{Arc, Mutex, MutexGuard};
use swarm_store::ReadError;

/// Yields the leader's read index.
pub(crate) type ReadIndexQuery = SingleFlight<Result<u64, ReadError>>;

/// One run of the query, shared by all callers that arrived before it started.
type Flight<T> = Shared<BoxFuture<'static, T>>;

/// Runs a query whose result must not be older than the call. Callers that arrive during a run
/// share the next run.
pub(crate) struct SingleFlight<T> {
    query: Box<dyn Fn() -> BoxFuture<'static, T> + Send + Sync>,
    /// Weak handles: a run is cancelled when its last caller is dropped.
    flights: Mutex<Flights<T>>,
}

struct Flights<T> {
    last: Option<WeakShared<BoxFuture<'static, T>>>,
    /// Equals `last` while that run has not started.
    next: Option<WeakShared<BoxFuture<'static, T>>>,
}

impl<T: Clone + Send + Sync + 'static> SingleFlight<T> {
    pub(crate) fn new(
        query: impl Fn() -> BoxFuture<'static, T> + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            query: Box::new(query),
            flights: Mutex::new(Flights { last: None, next: None }),
        })
    }

    fn flights(&self) -> MutexGuard<'_, Flights<T>> {
        self.flights.lock().expect("the lock is not poisoned")
    }

    /// Returns the result of a run that starts after this call.
    pub(crate) fn get(self: &Arc<Self>) -> Flight<T> {
        let mut flights = self.flights();
        if let Some(next) = flights.next.as_ref().and_then(WeakShared::upgrade) {
            return next;
        }

        let this = Arc::clone(self);
        let before = flights.last.as_ref().and_then(WeakShared::upgrade);
        let flight = async move {
            if let Some(before) = before {
                before.await;
            }
            this.flights().next = None;
            (this.query)().await
        };

        let flight = flight.boxed().shared();
        flights.last = flight.downgrade();
        flights.next = flight.downgrade();
        flight
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        sync::atomic::{AtomicUsize, Ordering},
        time::Duration,
    };
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn concurrent_callers_share_a_run_that_starts_after_their_call() {
        let runs = Arc::new(AtomicUsize::new(0));
        let single_flight = SingleFlight::new(move || {
            let number = runs.fetch_add(1, Ordering::Relaxed);
            async move {
                sleep(Duration::from_millis(10)).await;
                number
            }
            .boxed()
        });
        let first = tokio::spawn(single_flight.get());
        sleep(Duration::from_millis(1)).await;
        let later: Vec<_> = (0..100).map(|_| tokio::spawn(single_flight.get())).collect();
        assert_eq!(first.await.expect("ends"), 0);
        for flight in later {
            assert_eq!(flight.await.expect("ends"), 1);
        }
        // A cancelled caller does not block later ones.
        drop(single_flight.get());
        assert_eq!(single_flight.get().await, 2);
    }
}
