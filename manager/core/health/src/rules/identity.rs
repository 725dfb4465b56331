//! Names the hosts that the leader refuses, because they are copies of a node's host.

use crate::{Observations, Problem, Reference, node_name, repair::Remedy};
use std::time::Duration;
use swarm_state::Node;
use swarm_types::{Severity, hosts::COPY_ADVICE};

/// A copy that took the node and lost it again has moved it twice. A join counts as one move.
const TAKEOVER_MOVES_MIN: u64 = 2;
const TAKEOVER_WARNING: &str = ". The node has changed its address before, so the copy may have \
    run its tasks. Its volumes may hold writes that the node lacks";
/// An operator learns of a takeover at night during the next day.
const DISPLACED_REPORT_PERIOD: Duration = Duration::from_secs(24 * 3600);

pub(super) fn check_copies(inputs: &Observations<'_>, node: &Node) -> Vec<Problem> {
    let copies = &node.hosts.copies;
    let Some(first) = copies.first() else { return check_displaced_copy(inputs, node) };

    // The addresses of hosts are as private as the findings of the doctor.
    let mut cause = if inputs.view.principal.is_cluster_admin() {
        let addresses: Vec<_> = copies.iter().map(|copy| copy.address.to_string()).collect();
        format!(
            "the node belongs to the host at {}, so the managers refuse its copy at {}",
            node.host_address(),
            addresses.join(" and at ")
        )
    } else {
        "the managers refuse a copy of the node's host".to_owned()
    };
    if node.hosts.moves >= TAKEOVER_MOVES_MIN {
        cause.push_str(TAKEOVER_WARNING);
    }

    let title = format!("{} shares its identity with a second host", node_name(node));
    let remedy = Remedy::command("swarm leave --force # only on the copy");
    vec![Problem {
        severity: Severity::Error,
        node: Some(node.id()),
        ..Problem::warning(Reference::node(node), first.since, title, &cause, COPY_ADVICE, remedy)
    }]
}

/// The writes of a copy stay on its disk, also after it has left the swarm or is switched off.
fn check_displaced_copy(inputs: &Observations<'_>, node: &Node) -> Vec<Problem> {
    let Some(copy) = &node.hosts.displaced else { return Vec::new() };
    if inputs.now.since(copy.since) >= DISPLACED_REPORT_PERIOD {
        return Vec::new();
    }

    let host = if inputs.view.principal.is_cluster_admin() {
        format!("a host at {}", copy.address)
    } else {
        "a host at another address".to_owned()
    };
    let title = format!("{} may lack writes of its tasks", node_name(node));
    let cause = format!("{host} had the node until it returned to its former address");
    let advice = "If that host was a clone, save the newer data from its volumes before you \
        delete it. This warning ends after a day";
    let remedy = Remedy::command("docker volume ls # on the other host");
    vec![Problem {
        node: Some(node.id()),
        ..Problem::warning(Reference::node(node), copy.since, title, &cause, advice, remedy)
    }]
}
