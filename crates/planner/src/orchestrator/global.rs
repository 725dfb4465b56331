//! Reconciles global services: one task on every eligible node. For a sidecar, each task of its primary takes the place of a node.

use super::{
    affinity::admits_global_task,
    handover::{cancel_abandoned_handover, start_ready_tasks},
    restart::{deferred_stop::defer_if_node_is_down, restart, should_restart, stopping_predecessor, waits_until},
    service_pass::ServicePass,
};
use crate::{
    predicates::{is_desired, is_live, is_on_node, is_ready, may_run_tasks},
    slots::{Occupancy, SlotKey},
};
use swarm_state::Node;
use swarm_types::TaskState;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeEligibility {
    Deleted,
    /// The node is down or drained. Its task stops, but the node may return.
    Unavailable,
    /// The node does not satisfy the constraints, or a rule about another service.
    Unsuitable,
    /// The node is paused, disconnected or unresponsive. It keeps its task and gets no new one.
    NotReady,
    /// The node must have a task.
    Eligible,
}

pub(crate) fn eligibility(pass: &ServicePass<'_, '_>, key: SlotKey) -> NodeEligibility {
    if let Some(primary) = pass.primary(key).filter(|primary| primary.desired_state < TaskState::Remove) {
        return match (is_live(&primary), is_on_node(&primary)) {
            (false, _) => NodeEligibility::Unsuitable,
            (true, false) => NodeEligibility::NotReady,
            (true, true) => NodeEligibility::Eligible,
        };
    }
    let SlotKey::Node(id) = key else { return NodeEligibility::Deleted };
    let node: Option<&Node> = pass.planning.node(Some(id)).map(|n| &**n);
    match node {
        None => NodeEligibility::Deleted,
        Some(node) if !may_run_tasks(Some(node)) => NodeEligibility::Unavailable,
        Some(node) if !pass.template().fits(node) || !admits_global_task(pass, node) => NodeEligibility::Unsuitable,
        Some(node) if !is_ready(node) => NodeEligibility::NotReady,
        Some(_) => NodeEligibility::Eligible,
    }
}

pub(crate) fn reconcile_slot(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    let eligibility = eligibility(pass, key);
    if eligibility == NodeEligibility::Deleted {
        return pass.remove_all(key);
    }
    for task in pass.tasks(key).iter() {
        if !is_desired(task) {
            pass.finish_stopping(key, task);
        } else if eligibility == NodeEligibility::Unavailable {
            let frees_slot = should_restart(pass, task);
            defer_if_node_is_down(pass, key, task);
            pass.stop(key, task.id, frees_slot);
        } else if eligibility == NodeEligibility::Unsuitable {
            pass.stop(key, task.id, true);
        } else if task.status.state.is_terminal() {
            match waits_until(pass, key, task) {
                Some(at) => pass.recheck_at(at, key),
                None => restart(pass, key, task),
            }
        }
    }
    if eligibility == NodeEligibility::Eligible && Occupancy::of(&pass.tasks(key)) == Occupancy::Free {
        let predecessor = stopping_predecessor(pass, key);
        pass.create(key, |task| task.predecessor = predecessor.map(Box::new));
    }
    cancel_abandoned_handover(pass, key);
    if pass.primary(key).is_none_or(|primary| primary.desired_state > TaskState::Ready) {
        start_ready_tasks(pass, key);
    }
}
