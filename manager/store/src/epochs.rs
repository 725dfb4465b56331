//! Tells whether a newer epoch has replaced this cluster, for example after `swarm restore` on
//! another host. Such a cluster accepts no writes.

use swarm_state::State;
use swarm_types::Finding;

pub const CHECK: &str = "epoch";

/// Returns what the operator must know if a newer epoch has superseded this one.
pub fn superseded(state: &State) -> Option<Finding> {
    let addr = &state.cluster()?.superseded_by.as_ref()?.manager.addr;
    Some(Finding::error(
        CHECK,
        format!(
            "this swarm accepts no writes, because `swarm init --force-new-cluster` or \
             `swarm restore` replaced it with the one at {addr}"
        ),
        format!(
            "To join that swarm, run `swarm reconnect {addr}` on each manager of this one, or \
             `swarm leave --force` and `swarm join` on a host that it has removed. To keep this \
             one instead, run `swarm init --force-new-cluster` here"
        ),
    ))
}

/// Joins a finding and its advice into an error message.
pub fn describe(finding: &Finding) -> String {
    format!("{}. {}", finding.message, finding.advice)
}

/// Returns why the agents must open their sessions with the newer epoch, if they must.
pub fn release_reason(state: &State) -> Option<String> {
    let successor = state.cluster()?.superseded_by.as_ref()?;

    // A restored copy runs on a new node, and must not take the workers.
    let is_own_node = state.node(successor.manager.node_id).is_some();
    if is_own_node {
        Some(format!("the swarm continues at {}", successor.manager.addr))
    } else {
        None
    }
}
