//! Tells the constraint that `--compose` has written from one that a person has chosen.
//!
//! For example, `db` binds `./data`, so its project has the constraint `node.id==n1`. A restore may
//! change that node, and only a deployment lifts the constraint for a move.

use swarm_state::{Service, State};
use swarm_types::{
    Labels, NodeId, TaskSpec,
    access::stack_of,
    deploy::{COMPOSE_LABEL, NODE_CONSTRAINT, tied_node},
};

/// Returns the node to which `--compose` has tied the service.
pub(crate) fn find_project_node(state: &State, service: &Service) -> Option<NodeId> {
    let spec = &service.current.spec;
    read_project_node(state, &spec.labels, &spec.task_template)
}

/// Like [`find_project_node`], for any revision of a service.
pub(crate) fn read_project_node(
    state: &State,
    labels: &Labels,
    template: &TaskSpec,
) -> Option<NodeId> {
    // The constraint of any other service is the choice of its author.
    if !labels.contains_key(COMPOSE_LABEL) || stack_of(labels).is_none() {
        return None;
    }

    let node = tied_node(template)?;
    if is_required(state, labels, &constraint_for(node)) {
        return None;
    }

    Some(node)
}

pub(crate) fn constraint_for(node: NodeId) -> String {
    format!("{NODE_CONSTRAINT}{node}")
}

/// Whether an admin has set this constraint for the whole stack. It is then no tie, whatever the
/// labels of a deployer say.
pub(crate) fn is_required(state: &State, labels: &Labels, constraint: &str) -> bool {
    let policy = stack_of(labels).and_then(|stack| state.access().policy(stack));
    policy.is_some_and(|policy| policy.constraints.contains(constraint))
}
