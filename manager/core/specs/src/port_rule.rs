//! Decides on which ports a task without a health check must listen before it is ready.

use std::collections::BTreeSet;
use swarm_state::{State, Task};
use swarm_types::{
    PortProtocol,
    members::MemberSettings,
    readiness::{IgnoredPorts, PortRule},
};

/// Returns `None` for a task that is ready as soon as it runs. `routed` has the ports to which the
/// routes of the proxy lead. The labels of the service apply as they are now.
#[must_use]
pub fn port_rule(state: &State, task: &Task, routed: &BTreeSet<u16>) -> Option<PortRule> {
    if task.job_iteration.is_some() || task.status.state.is_terminal() {
        return None;
    }

    // A member may open its port only once it has a role, for which it needs its siblings.
    let labels = state.task_owner_labels(task)?;
    let ignored = IgnoredPorts::from_labels(labels);
    if ignored == IgnoredPorts::All || MemberSettings::from_labels(labels).has_members() {
        return None;
    }

    let ports = Vec::from_iter(state.spec(task.spec)?.claimed_ports());
    let tcp_ports = ports.iter().filter(|port| port.protocol == PortProtocol::Tcp);
    let published = tcp_ports.filter_map(|port| u16::try_from(port.target_port).ok());

    Some(PortRule {
        routed: routed.iter().copied().filter(|port| !ignored.contains(*port)).collect(),
        published: published.filter(|port| !ignored.contains(*port)).collect(),
        needs_any: ports.is_empty() && routed.is_empty() && task.has_listened(),
    })
}
