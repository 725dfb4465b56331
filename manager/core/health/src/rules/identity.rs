//! Names the hosts that the leader refuses, because they are copies of a node's host.

use crate::{Observations, Problem, Reference, node_name};
use swarm_state::Node;
use swarm_types::{Severity, hosts::COPY_ADVICE};

/// A copy that took the node and lost it again has moved it twice. A join counts as one move.
const TAKEOVER_MOVES_MIN: u64 = 2;
const TAKEOVER_WARNING: &str = ". The node has changed its address before, so the copy may have \
    run its tasks. Its volumes may hold writes that the node lacks";

pub(super) fn check_copies(inputs: &Observations<'_>, node: &Node) -> Vec<Problem> {
    let copies = &node.hosts.copies;
    let Some(first) = copies.first() else { return Vec::new() };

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
    vec![Problem {
        severity: Severity::Error,
        node: Some(node.id()),
        ..Problem::warning(Reference::node(node), first.since, title, &cause, COPY_ADVICE)
    }]
}
