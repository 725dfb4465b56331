//! Decides when an update becomes a canary, and when it is promoted or rolled back.
//! `orchestrator/update/canary.rs` runs its tasks.
//!
//! Invariants:
//! - During a canary the previous spec is the stable one with the current count, so a rollback
//!   replaces no replica.
//! - Only a promotion, or a spec without the label, gives the new spec to a replica.
//! - A rejected canary never becomes the previous spec.
//! - A proxy that does not report prevents an automatic promotion.

mod checks;
mod commands;
mod comparison;
mod judge;
mod status;

pub use checks::{CanaryError, check_canary_sidecars, check_canary_spec, check_canary_update};
pub use commands::promote_canary;
pub(crate) use commands::{continue_or_start_canary, roll_back_canary};
pub use judge::{CanaryJudge, ProxyReport};
pub use status::canary_status;

use std::collections::BTreeSet;
use swarm_specs::{predicates::is_desired, service_status::replicas, spec_diff::has_current_spec};
use swarm_state::{Service, State, Task};
use swarm_types::{TaskState, UpdateState, canary::CanaryPolicy};

/// Returns `None` unless a canary waits for its promotion.
#[must_use]
pub fn canary_policy(service: &Service) -> Option<CanaryPolicy> {
    service.canary.map(|_| CanaryPolicy::of(&service.current.spec))
}

/// Returns how many extra tasks the service may have. They stay after a promotion, until the update
/// has replaced the last replica.
#[must_use]
pub fn canary_count(service: &Service) -> u64 {
    let is_updating =
        service.update.as_ref().is_some_and(|update| update.state == UpdateState::Updating)
            && service.rollout.as_ref().is_none_or(|rollout| rollout.last_slot_done.is_zero());
    if (service.canary.is_some() || is_updating) && replicas(service) > 0 {
        CanaryPolicy::of(&service.current.spec).count
    } else {
        0
    }
}

/// Returns the percentage of the proxy's requests that the canary tasks get.
#[must_use]
pub fn canary_share(service: &Service) -> Option<u8> {
    let policy = canary_policy(service)?;
    let by_count =
        (100 * policy.count).checked_div(replicas(service).saturating_add(policy.count))?;
    policy.share_percent.or(u8::try_from(by_count.clamp(1, 99)).ok())
}

/// Returns the canary tasks of the current spec, including those that have ended.
pub fn canary_tasks<'a>(
    state: &'a State,
    service: &Service,
) -> impl Iterator<Item = &'a Task> + use<'a> {
    let tasks = state.tasks_of_service(service.id).map(|task| &**task);
    tasks.filter(|task| {
        task.is_canary() && task.desired_state < TaskState::Remove && has_current_spec(state, task)
    })
}

/// A task with a health check runs only after it has passed the check, and ends when it is
/// unhealthy.
fn is_running(task: &Task) -> bool {
    is_desired(task) && task.is_observed_running()
}

fn count_running_slots<'a>(tasks: impl Iterator<Item = &'a Task>) -> u64 {
    tasks.filter(|task| is_running(task)).map(|task| task.slot).collect::<BTreeSet<_>>().len()
        as u64
}
