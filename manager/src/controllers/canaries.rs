//! Commits the verdicts on automatic canaries. It writes nothing else.

use super::driver::{Controller, LeaderTerm, PassResult};
use std::time::Duration;
use swarm_access::user_data::USER_DATA_ADMISSION;
use swarm_nodes::reports::UsageCache;
use swarm_planner::canary::CanaryJudge;
use swarm_state::{Event, Key};
use swarm_store::ProposeError;

pub(super) struct Canaries {
    judge: CanaryJudge,
    usage: UsageCache,
}

impl Canaries {
    pub(super) fn new(usage: UsageCache) -> Self {
        Self { judge: CanaryJudge::new(USER_DATA_ADMISSION), usage }
    }
}

impl Controller for Canaries {
    const NAME: &str = "canaries";
    /// Bounds the delay of a verdict, and the cost of searching the services.
    const PAUSE: Duration = Duration::from_millis(500);

    fn wakes_on(&self, event: &Event) -> bool {
        matches!(event.key, Key::Service(_))
    }

    async fn pass(&mut self, term: &LeaderTerm) -> PassResult {
        let state = term.store.state();
        let has_canary = state.services().any(|service| service.canary.is_some());
        let batches = self.judge.plan(&state, crate::now(), term.started_at.elapsed(), |service| {
            self.usage.canary_traffic(&state, service)
        });
        drop(state);

        let mut result = Ok(has_canary.then_some(Duration::ZERO));
        for batch in batches {
            match term.store.propose(batch).await {
                // The next pass decides again.
                Ok(_) | Err(ProposeError::Conflict(_)) => {}
                Err(error) => result = Err(error),
            }
        }

        Ok(result?)
    }
}
