//! Bounds the processor time of summaries, and divides it between the clients.

use std::{collections::HashMap, sync::Arc, time::Duration};
use swarm_access::{ClientGroup, Principal};
use swarm_admission::{ApiError, status::ApiResult};
use swarm_state::State;
use tokio::{sync::Mutex, time::Instant};

/// A lane gets at most this fraction of the time, after its burst.
const SHARE_DIVISOR: u32 = 4;
/// Covers many first screens of a large cluster.
const WORK_BURST: Duration = Duration::from_secs(3);

/// A token bucket whose tokens are time.
pub(crate) struct RateBudget {
    repaid_at: Instant,
    burst: Duration,
}

impl RateBudget {
    pub(crate) fn new(burst: Duration) -> Self {
        Self { repaid_at: Instant::now(), burst }
    }

    pub(crate) fn charge(&mut self, cost: Duration) {
        self.repaid_at = self.repaid_at.max(Instant::now()) + cost;
    }

    /// Returns the time until the debt is within the burst.
    pub(crate) fn delay(&self) -> Duration {
        self.repaid_at.saturating_duration_since(Instant::now() + self.burst)
    }

    pub(crate) async fn wait(&self) {
        if !self.delay().is_zero() {
            tokio::time::sleep(self.delay()).await;
        }
    }
}

/// The clients of a group share a lane. Each admin of the cluster has its own.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct LaneKey(ClientGroup, Option<String>);

impl LaneKey {
    pub(crate) fn of(state: &State, principal: &Principal) -> Self {
        let admin =
            if principal.is_cluster_admin() { Some(principal.name.to_string()) } else { None };
        Self(ClientGroup::of(state, principal), admin)
    }
}

/// Each lane has at most one job in the queue of the thread. The limits of the port bound the jobs
/// that wait for a lane.
#[derive(Default)]
pub(crate) struct WorkQueue {
    lanes: std::sync::Mutex<HashMap<LaneKey, Arc<Mutex<RateBudget>>>>,
    thread: Arc<Mutex<()>>,
}

impl WorkQueue {
    /// A job that has started finishes and is charged, even if the future is dropped.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        key: LaneKey,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> ApiResult<T> {
        let mut budget = self.lane(key).lock_owned().await;
        budget.wait().await;
        let thread = Arc::clone(&self.thread).lock_owned().await;

        let job = swarm_store::blocking::run(move || {
            let start = Instant::now();
            let result = work();
            budget.charge(start.elapsed() * SHARE_DIVISOR);
            drop(thread);
            result
        });
        job.await.map_err(|error| ApiError::Encode(error.to_string()))
    }

    fn lane(&self, key: LaneKey) -> Arc<Mutex<RateBudget>> {
        let now = Instant::now();
        let mut lanes = self.lanes.lock().expect("the lock is not poisoned");

        // A lane stays while it has a job or a debt.
        lanes.retain(|_, lane| {
            Arc::get_mut(lane).is_none_or(|unused| unused.get_mut().repaid_at > now)
        });

        let new_lane = || Arc::new(Mutex::new(RateBudget::new(WORK_BURST * SHARE_DIVISOR)));
        Arc::clone(lanes.entry(key).or_insert_with(new_lane))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_over_its_budget_delays_only_itself() {
        let queue = WorkQueue::default();
        let [eve, ann] =
            ["eve", "ann"].map(|name| LaneKey(ClientGroup::ClusterUser(name.into()), None));
        queue
            .lane(eve.clone())
            .lock()
            .await
            .charge(WORK_BURST * SHARE_DIVISOR + Duration::from_secs(7));
        let start = Instant::now();
        let waited = move || start.elapsed().as_secs();
        assert_eq!(
            tokio::try_join!(queue.run(eve, waited), queue.run(ann, waited)).unwrap(),
            (7, 0)
        );
    }
}
