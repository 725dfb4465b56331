//! Decides which task is the primary of a service with the label `swarm.primary`.
//!
//! For example, the host of the primary `db.1` loses its network, and the database promotes `db.2`.
//! The agent of `db.1` cannot withdraw its claim, so the state has two. The rule:
//!
//! - A claim counts while its container runs, and its node is not down.
//! - A *promotion* outranks all earlier claims. It is the claim of a task that last responded as a
//!   replica, like `db.2`.
//! - Any other claim ranks below all earlier ones. A former primary that restarts, or that responds
//!   again after a long silence, may not know of its successor yet.
//! - While no claim counts, the last primary keeps the name although its node is down. Only its
//!   agent may be gone, and the database then promotes no other task.
//!
//! The leader ranks the claims as it records them, so no clock takes part.

use crate::{Service, State, Task};
use std::{cmp::Reverse, sync::Arc};
use swarm_types::{
    NodeState, TaskId, TaskStatus,
    members::{MemberRole, PrimaryProbe},
};

/// Returns `None` if the service has no probe, or no claim counts. A task that is told to stop
/// stays the primary until it has handed over or exited.
#[must_use]
pub fn find_primary<'a>(state: &'a State, service: &Service) -> Option<&'a Arc<Task>> {
    find_claimants(state, service).first().copied()
}

/// Returns the tasks whose claims count, the primary first.
#[must_use]
pub fn find_claimants<'a>(state: &'a State, service: &Service) -> Vec<&'a Arc<Task>> {
    if service.primary_probe().is_none() {
        return Vec::new();
    }

    let mut claimants: Vec<_> =
        state.tasks_of_service(service.id).filter(|task| has_valid_claim(state, task)).collect();
    claimants.sort_by_key(|task| claim_order(task));
    claimants
}

/// Whether [`find_primary`] returns the task. It reads no sibling of a task without a claim.
#[must_use]
pub fn is_primary(state: &State, task: &Task) -> bool {
    if !has_valid_claim(state, task) {
        return false;
    }
    let Some(service) = task.service_id.and_then(|id| state.service(id)) else { return false };

    let is_outranked = state
        .tasks_of_service(service.id)
        .any(|other| claim_order(other) < claim_order(task) && has_valid_claim(state, other));
    !is_outranked && service.primary_probe().is_some()
}

/// Whether [`find_primary`] returns a task. It stops at the first claim.
#[must_use]
pub fn has_primary(state: &State, service: &Service) -> bool {
    service.primary_probe().is_some()
        && state.tasks_of_service(service.id).any(|task| has_valid_claim(state, task))
}

/// Whether the primary has passed the probe that the service has now. A claim under the former
/// probe keeps the name for some seconds, and proves nothing about an edit of the label.
#[must_use]
pub fn has_probed_primary(state: &State, service: &Service) -> bool {
    let Some(probe) = service.primary_probe() else { return false };
    find_primary(state, service).is_some_and(|task| probe.has_passed(&task.status))
}

/// Returns the task on a node that is down which keeps the name of a service without a primary.
#[must_use]
pub fn find_unconfirmed_primary<'a>(state: &'a State, service: &Service) -> Option<&'a Arc<Task>> {
    if service.primary_probe().is_none() || has_primary(state, service) {
        return None;
    }

    // A restore may have replaced the data of a task that is stopped for good.
    state
        .tasks_of_service(service.id)
        .filter(|task| task.claims_primary() && !task.has_stale_claim)
        .filter(|task| task.desired_state.is_desired())
        .min_by_key(|task| claim_order(task))
}

/// Returns the arguments for [`Task::set_stale_claim`] that change a task. The mark keeps the name
/// from returning to a dead host in each later switchover.
#[must_use]
pub fn plan_stale_claims<'a>(state: &'a State, service: &Service) -> Vec<(&'a Arc<Task>, bool)> {
    if !has_primary(state, service) {
        return Vec::new();
    }

    state
        .tasks_of_service(service.id)
        .map(|task| (task, task.claims_primary() && !has_valid_claim(state, task)))
        .filter(|(task, is_stale)| {
            !task.status.state.is_terminal() && task.has_stale_claim != *is_stale
        })
        .collect()
}

/// Claims that the leader records together may have the same rank.
fn claim_order(task: &Task) -> (Reverse<i32>, u64, TaskId) {
    (Reverse(task.claim_rank), task.slot, task.id)
}

fn has_valid_claim(state: &State, task: &Task) -> bool {
    if !task.claims_primary() || task.is_absent() {
        return false;
    }

    let node = task.node_id.and_then(|id| state.node(id));
    node.is_some_and(|node| node.api.status.state != NodeState::Down)
}

impl Service {
    #[must_use]
    pub fn primary_probe(&self) -> Option<PrimaryProbe> {
        PrimaryProbe::from_label(&self.current.spec.labels)
    }
}

impl Task {
    /// Whether the container runs and passes the probe, by the last report of its agent. Only
    /// [`find_primary`] says whether the task is the primary.
    #[must_use]
    pub fn claims_primary(&self) -> bool {
        self.status.claimed_role == Some(MemberRole::Primary) && self.status.is_up()
    }

    pub fn set_stale_claim(&mut self, is_stale: bool) {
        self.has_stale_claim = is_stale;
    }

    /// Ranks the claim in the task's status, unless the `earlier` status had the same claim.
    pub fn rank_claim(&mut self, earlier: &TaskStatus, state: &State) {
        let Some(service) = self.service_id else { return };
        if self.status.claimed_role != Some(MemberRole::Primary) {
            self.claim_rank = 0;
            return;
        }

        // A role ends with the run of the container, even if the report of that end was lost.
        let has_restarted = self.status.restarts_since(earlier) > 0;
        let earlier_role = if has_restarted { None } else { earlier.claimed_role };

        let ranks = state.tasks_of_service(service).map(|task| task.claim_rank);
        self.claim_rank = match earlier_role {
            Some(MemberRole::Primary) => self.claim_rank,
            Some(MemberRole::Replica) => ranks.fold(0, i32::max).saturating_add(1),
            None => ranks.fold(0, i32::min).saturating_sub(1),
        };
    }
}
