//! Moves services to the current versions of their secrets and configs, and deletes unused
//! versions.

use super::driver::{Controller, LeaderTerm, PassResult};
use futures_util::{StreamExt as _, stream};
use std::time::Duration;
use swarm_admission::payloads::updates::plan_admitted;
use swarm_state::{Event, Key};
use swarm_store::ProposeError;

const CONCURRENT_BATCHES_MAX: usize = 32;

pub(super) struct Payloads;

impl Controller for Payloads {
    const NAME: &str = "versions of secrets and configs";
    /// A pass reads all services.
    const PAUSE: Duration = Duration::from_millis(250);

    fn wakes_on(&self, event: &Event) -> bool {
        !matches!(event.key, Key::Task(_) | Key::Node(_))
    }

    async fn pass(&mut self, term: &LeaderTerm) -> PassResult {
        let now = crate::now();
        let plan = plan_admitted(&term.store.state(), now);

        let mut result = Ok(plan.next_pass_at.map(|at| at.since(now)));
        let mut proposals = stream::iter(plan.batches)
            .map(|batch| term.store.propose(batch))
            .buffered(CONCURRENT_BATCHES_MAX);
        while let Some(proposed) = proposals.next().await {
            match proposed {
                Ok(_) => {}
                Err(ProposeError::Conflict(_)) => result = result.and(Ok(Some(Duration::ZERO))),
                Err(error) => result = Err(error),
            }
        }

        Ok(result?)
    }
}
