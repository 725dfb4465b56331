//! Moves services to the current versions of their secrets and configs, and deletes unused
//! versions.

use super::driver::{Controller, LeaderTerm, PassResult};
use crate::{api::enforce_stack_policy, store::ProposeError};
use futures_util::{StreamExt as _, stream};
use std::time::Duration;
use swarm_access::{View, user_data::needs_admission};
use swarm_planner::{PayloadPlan, plan_payloads};
use swarm_state::{Change, Event, Key, State};
use swarm_types::Timestamp;

const CONCURRENT_BATCHES_MAX: usize = 32;
/// A task or a node may end a refusal, and neither wakes this controller.
const REFUSAL_RECHECK: Duration = Duration::from_secs(10);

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

/// Leaves out each update that the policy of its stack refuses. The check `grants` of the doctor
/// reports those.
pub(crate) fn plan_admitted(state: &State, now: Timestamp) -> PayloadPlan {
    let mut plan = plan_payloads(state, now, &mut rand::random::<[u8; 16]>);
    let planned = plan.batches.len();

    plan.batches.retain_mut(|batch| {
        let written = batch.changes.iter().find_map(|change| {
            if let Change::Put { object, .. } = change { object.as_service() } else { None }
        });
        let Some(service) = written else { return true };
        if !needs_admission(state, &service.current) {
            return true;
        }

        let view = View::of_controller(state.clone(), &service.current.spec.labels);
        let Ok(guard) = enforce_stack_policy(&view, &mut batch.changes, true) else { return false };
        batch.guards.extend(guard);
        true
    });

    if plan.batches.len() < planned {
        let recheck_at = now.after(REFUSAL_RECHECK);
        plan.next_pass_at = Some(plan.next_pass_at.map_or(recheck_at, |at| at.min(recheck_at)));
    }
    plan
}
