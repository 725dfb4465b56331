//! Commits the verdicts on automatic canaries while this manager leads. It writes nothing else.

use crate::store::{ProposeError, Store};
use std::time::Duration;
use swarm_planner::{CanaryJudge, ProxyReport};
use swarm_state::{Service, State};
use tokio::time::{Instant, sleep};

/// Bounds the delay of a verdict, and the cost of searching the services.
const PASS_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until Raft stops. `traffic` returns the reports of the proxies on the canary of a service.
pub async fn run(store: Store, traffic: impl Fn(&State, &Service) -> Option<Vec<ProxyReport>>) {
    let mut leadership = store.leadership();
    while let Ok(term) = leadership.wait_for(|current| current.is_own()).await.map(|current| current.clone()) {
        // A cancelled proposal may still commit. Its guards keep that safe.
        tokio::select! {
            _ = leadership.wait_for(|current| *current != term) => {}
            () = judge_while_leader(&store, &traffic) => return,
        }
    }
}

async fn judge_while_leader(store: &Store, traffic: &impl Fn(&State, &Service) -> Option<Vec<ProxyReport>>) {
    let mut states = store.watch_state();
    let mut judge = CanaryJudge::default();
    let leader_since = Instant::now();
    loop {
        let state = store.state();
        let has_work = crate::epochs::superseded(&state).is_none() && state.services().any(|service| service.canary.is_some());
        let batches = judge.plan(&state, crate::now(), leader_since.elapsed(), |service| traffic(&state, service));
        drop(state);
        for batch in batches.into_iter().filter(|_| has_work) {
            match store.propose(batch).await {
                // The next pass decides again.
                Ok(_) | Err(ProposeError::Conflict(_)) => {}
                Err(error) => tracing::warn!(%error, "could not commit the verdict on a canary"),
            }
        }
        sleep(PASS_INTERVAL).await;
        if !has_work && states.changed().await.is_err() {
            return;
        }
    }
}
