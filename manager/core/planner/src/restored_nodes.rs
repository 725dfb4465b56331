//! Withdraws what a backup says about the nodes and their tasks.
//!
//! For example, `swarm restore` runs at a new site. The backup lists n1 as ready, and `web.1` as
//! running there. Neither holds until n1 has connected and reported.

use std::sync::Arc;
use swarm_data::{backups::FormerHosts, volumes::withdraw_blank_reports};
use swarm_specs::predicates::is_on_node;
use swarm_state::{Change, Node, Object, State, Task};
use swarm_types::{NodeState, TaskState, Timestamp, causes::NodeCauses};

/// Apply it once to the state of a backup, before that gets a new node.
#[must_use]
pub fn plan_restored_nodes(state: &State, hosts: FormerHosts, now: Timestamp) -> Vec<Change> {
    let (node_state, message) = match hosts {
        FormerHosts::MayReturn => (NodeState::Unknown, ""),
        FormerHosts::Gone => (NodeState::Down, "declared gone at the restore"),
    };

    let mut changes = Vec::new();
    for stored in state.nodes().filter(|node| node.api.status.state != NodeState::Down) {
        let mut node = Node { state_since: now, ..Node::clone(stored) };
        node.api.status.state = node_state;
        node.set_status_message(message, NodeCauses::default());
        changes.push(Change::update(Object::Node(Arc::new(node))));
    }

    // An earlier state claims no process.
    let started =
        state.tasks().filter(|task| is_on_node(task) && task.status.state >= TaskState::Starting);
    for stored in started.filter(|task| task.service_id.is_some()) {
        let task = Task::clone(stored).with(Task::await_report);
        changes.push(Change::update(Object::Task(Arc::new(task))));
    }

    // A volume that was blank at the time of the backup may have been filled since.
    let copies = state.volumes().iter().flat_map(|volume| volume.copies.keys());
    changes.extend(withdraw_blank_reports(state, &copies.copied().collect()));

    changes
}
