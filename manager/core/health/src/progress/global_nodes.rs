//! Decides on which nodes a verdict expects the tasks of a global service.
//!
//! For example, `proxy` runs on the nodes with the label `edge`. If one of two is down, the other
//! one gives the verdict. If both are down, the service still needs one task, as a replica without
//! a node does. If no node has the label, it needs none.

use std::collections::BTreeSet;
use swarm_planner::orchestrator::nodes_excluded_by_affinity;
use swarm_specs::SpecConstraints;
use swarm_state::{Node, Service, State};
use swarm_types::{Availability, NodeId, NodeState};

pub(super) struct GlobalNodes {
    /// The nodes whose tasks give the verdict.
    pub(super) judged: BTreeSet<NodeId>,
    /// Some nodes match the service, and none of them accepts a new task. Never set for a job.
    pub(super) are_all_unavailable: bool,
}

impl GlobalNodes {
    pub(super) fn of(state: &State, service: &Service) -> Self {
        Self::among(&list_matching_nodes(state, service), service)
    }

    /// Expects a task on `id` alone, unless the service has left that node.
    pub(super) fn of_one(state: &State, service: &Service, id: NodeId) -> Self {
        let mut matching = list_matching_nodes(state, service);
        matching
            .retain(|node| node.id() == id && node.api.spec.availability != Availability::Drain);

        Self::among(&matching, service)
    }

    fn among(matching: &[&Node], service: &Service) -> Self {
        let active = select_working_nodes(matching, Availability::Active);
        if !active.is_empty() || matching.is_empty() || service.job.is_some() {
            return Self { judged: active, are_all_unavailable: false };
        }

        // A paused node keeps the task that it has.
        let paused = select_working_nodes(matching, Availability::Pause);
        Self { judged: paused, are_all_unavailable: true }
    }

    pub(super) fn count_desired_tasks(&self, service: &Service) -> u64 {
        let count = self.judged.len() as u64;

        if self.are_all_unavailable {
            1
        } else if service.job.is_some() {
            // A job that has run nowhere has not completed.
            count.max(1)
        } else {
            count
        }
    }
}

/// Leaves out a node that has never connected, because it has no description to match.
fn list_matching_nodes<'a>(state: &'a State, service: &Service) -> Vec<&'a Node> {
    let constraints = SpecConstraints::of(&service.current.spec).resolve(state).unwrap_or_default();
    let excluded = nodes_excluded_by_affinity(state, service);

    state
        .nodes()
        .map(|node| &**node)
        .filter(|node| !node.api.description.hostname.is_empty() && !excluded.contains(&node.id()))
        .filter(|node| constraints.iter().all(|constraint| constraint.matches(node)))
        .collect()
}

/// A node that reconnects after an election still counts.
fn select_working_nodes(nodes: &[&Node], availability: Availability) -> BTreeSet<NodeId> {
    nodes
        .iter()
        .filter(|node| node.api.status.state != NodeState::Down && !node.is_unresponsive())
        .map(|node| &node.api)
        .filter(|node| node.spec.availability == availability)
        .map(|node| node.id)
        .collect()
}
