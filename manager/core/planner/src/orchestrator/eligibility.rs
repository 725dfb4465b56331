//! Decides whether a node must have a task of a global service. For a sidecar, each task of its
//! primary takes the place of a node.

use super::{affinity::admits_global_task, service_pass::ServicePass};
use crate::slots::SlotKey;
use swarm_specs::predicates::{is_live, is_on_node, is_ready, may_run_tasks};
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

/// The slot of a replicated service or job is always eligible.
pub(crate) fn eligibility(pass: &ServicePass<'_, '_>, key: SlotKey) -> NodeEligibility {
    if !pass.is_global {
        return NodeEligibility::Eligible;
    }

    if let Some(primary) = pass.primary(key)
        && primary.desired_state < TaskState::Remove
    {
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
        Some(node) if !pass.template().fits(node) || !admits_global_task(pass, node) => {
            NodeEligibility::Unsuitable
        }
        Some(node) if !is_ready(node) => NodeEligibility::NotReady,
        Some(_) => NodeEligibility::Eligible,
    }
}

/// Whether the slot belongs to a global service and its node is not eligible. An update neither
/// changes nor waits for such a slot.
pub(crate) fn is_excluded(pass: &ServicePass<'_, '_>, key: SlotKey) -> bool {
    eligibility(pass, key) != NodeEligibility::Eligible
}
