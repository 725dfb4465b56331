//! Reduces an increase to what the stack's policy and the nodes allow. A task that fits nowhere
//! would fail the next deployment.

use std::sync::Arc;
use swarm_access::{Denial, View};
use swarm_admission::stack_policy;
use swarm_planner::{autoscale::scaled_service, scheduler::preview_placement};
use swarm_state::{Batch, Change, Object, Service, State};
use swarm_types::{
    Actor,
    autoscale::{Obstacle, ScalingDecision},
};

/// The reason why a decision was reduced, and its message.
pub(super) type Limit = (Obstacle, String);

/// Returns no batch if the count cannot change at all.
pub(super) fn plan_scaling(
    state: State,
    service: &Service,
    decision: &ScalingDecision,
) -> (Option<Batch>, Option<Limit>) {
    let view = View::of_controller(state, &service.current.spec.labels);
    let plan_count = |to| {
        let shortfall = if to < decision.to {
            format!("; {} replicas do not fit", decision.to)
        } else {
            String::new()
        };
        let scaled = scaled_service(
            service,
            ScalingDecision { to, reason: format!("{}{shortfall}", decision.reason), ..*decision },
        );

        let mut changes = vec![Change::update(Object::Service(Arc::new(scaled)))];
        let guards = Vec::from_iter(stack_policy::enforce(&view, &mut changes, true)?);
        Ok::<_, Denial>(Batch { by: Actor::Planner, guards, changes })
    };

    let mut count = decision.to;
    let mut limit = None;
    if let Err(Denial(message)) = plan_count(count) {
        // The largest count that the policy of the stack allows.
        let candidates = Vec::from_iter(decision.from + 1..count);
        let allowed_increase = candidates.partition_point(|to| plan_count(*to).is_ok());
        count = decision.from + allowed_increase as u64;
        limit = Some((Obstacle::Quota, message));
    }

    if count > decision.from {
        let mut after = view.state.clone();
        after.apply(after.applied() + 1, Vec::from_iter(plan_count(count)));
        if let Some(failure) = preview_placement(&after, &[service.id]).failures.pop() {
            count = count.saturating_sub(failure.tasks as u64).max(decision.from);
            limit = Some((
                Obstacle::Capacity,
                format!("the load needs {} replicas: {}", decision.to, failure.reason),
            ));
        }
    }

    if count == decision.from {
        return (None, limit);
    }
    (plan_count(count).ok(), limit)
}
