//! Admits the updates that move services to the current versions of their secrets and configs.

use crate::stack_policy;
use std::time::Duration;
use swarm_access::{View, user_data::needs_admission};
use swarm_planner::payloads::{PayloadPlan, plan_payloads};
use swarm_state::{Change, State};
use swarm_types::Timestamp;

/// A task or a node may end a refusal, and neither wakes this controller.
const REFUSAL_RECHECK: Duration = Duration::from_secs(10);

/// Leaves out each update that the policy of its stack refuses. The check `grants` of the doctor
/// reports those.
pub fn plan_admitted(state: &State, now: Timestamp) -> PayloadPlan {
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
        let Ok(guard) = stack_policy::enforce(&view, &mut batch.changes, true) else {
            return false;
        };
        batch.guards.extend(guard);
        true
    });

    if plan.batches.len() < planned {
        let recheck_at = now.after(REFUSAL_RECHECK);
        plan.next_pass_at = Some(plan.next_pass_at.map_or(recheck_at, |at| at.min(recheck_at)));
    }
    plan
}
