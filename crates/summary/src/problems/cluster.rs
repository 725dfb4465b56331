//! Explains what is wrong with the nodes and the managers, for a client that sees the whole cluster.

use super::Problem;
use crate::{Inputs, NaturalOrder, Reference, page::node_name};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use swarm_state::Node;
use swarm_types::{Availability, Finding, NodeId, NodeState, Severity};

/// An agent needs less time for a join, a restart or a change of its manager.
const CONNECT_GRACE: Duration = Duration::from_secs(30);
/// A problem of many nodes names this many.
const NAMES_MAX: usize = 5;
const DOWN: &str = "down";
const DISCONNECTED: &str = "not connected";

/// Equal findings of several nodes become one problem.
pub(super) fn list(inputs: &Inputs<'_>, findings: &[&Finding], of_routes: &BTreeSet<&str>, only: Option<NodeId>) -> Vec<Problem> {
    let state = &inputs.view.state;
    let mut findings: Vec<_> = findings.iter().copied().filter(|finding| is_relevant(inputs, finding)).collect();
    let reporting: BTreeSet<_> = findings.iter().filter_map(|finding| finding.node_id).collect();
    let others = state.nodes().filter(|node| !reporting.contains(&node.id()));
    let observed: Vec<_> = others.filter_map(|node| Some(check_status(inputs, node)?.on_node(Some(node.id()), ""))).collect();
    findings.extend(&observed);
    findings.retain(|finding| !of_routes.contains(finding.message.trim_start_matches("proxy: ")));
    let mut groups = BTreeMap::<_, (&Finding, Vec<&Node>)>::new();
    for finding in findings.into_iter().filter(|finding| only.is_none() || finding.node_id == only) {
        let key = (finding.node_id.is_some(), finding.check != DOWN, &finding.check, &finding.message, &finding.advice, finding.severity);
        groups.entry(key).or_insert((finding, Vec::new())).1.extend(finding.node_id.and_then(|id| state.node(id)).map(|node| &**node));
    }
    groups.into_values().map(|(finding, nodes)| describe(inputs, finding, nodes)).collect()
}

/// The doctor needs the right `cluster`. Only the quorum follows from the list of nodes.
fn is_relevant(inputs: &Inputs<'_>, finding: &Finding) -> bool {
    let is_admin = inputs.view.principal.is_cluster_admin();
    let is_responsive = |node: &Node| node.api.status.state == NodeState::Ready && !node.api.description.engine.unresponsive;
    match (finding.node_id, finding.check.as_str()) {
        _ if finding.severity == Severity::Ok => false,
        (None, check) => is_admin || check == "quorum",
        // The state has newer facts about these.
        (Some(_), "node" | "quorum" | "session") => false,
        (Some(_), "manager-path") if inputs.managers.iter().any(|manager| !manager.is_reachable) => false,
        (Some(id), _) => is_admin && inputs.view.state.node(id).is_some_and(|node| is_responsive(node)),
    }
}

fn check_status(inputs: &Inputs<'_>, node: &Node) -> Option<Finding> {
    const ADVICE: &str = "Run `swarm doctor` on the host, or remove the node if the host is gone";
    let status = &node.api.status;
    match status.state {
        NodeState::Down => {
            let finding = if node.api.spec.availability == Availability::Drain { Finding::warning } else { Finding::error };
            Some(finding(
                DOWN,
                "no heartbeat arrives: the host is off or cut off, its agent has stopped or left, or its dockerd does not respond",
                ADVICE,
            ))
        }
        NodeState::Unknown | NodeState::Disconnected => (inputs.now.since(node.state_since) > CONNECT_GRACE)
            .then(|| Finding::warning(DISCONNECTED, "the agent has no session with a manager", ADVICE)),
        NodeState::Ready if node.api.description.engine.unresponsive => {
            Some(Finding::error("engine", "the engine does not respond, so the node gets no new tasks", "Restart dockerd on the host"))
        }
        NodeState::Ready => {
            (!status.message.is_empty()).then(|| Finding::warning("status", &status.message, "Run `swarm doctor` on the host"))
        }
    }
}

fn describe(inputs: &Inputs<'_>, finding: &Finding, mut nodes: Vec<&Node>) -> Problem {
    nodes.sort_by_key(|&node| (NaturalOrder(node_name(node)), node.id()));
    nodes.dedup_by_key(|node| node.id());
    let check = finding.check.as_str();
    let (subject, verb) = match nodes[..] {
        [] => return describe_cluster(inputs, finding),
        [node] => (node_name(node).to_owned(), "is"),
        _ => (format!("{} nodes", nodes.len()), "are"),
    };
    let title = match check {
        DOWN | DISCONNECTED => format!("{subject} {verb} {check}"),
        "disk" => format!("{subject} {verb} short of disk space"),
        "clock" => format!("The clock is wrong on {subject}"),
        "engine" | "certificate" | "proxy" | "firewall" | "manager" => format!("The {check} needs attention on {subject}"),
        "manager-path" => format!("{subject} cannot reach a manager"),
        "vxlan-path" | "wireguard-path" => format!("{subject} cannot reach other nodes"),
        "avoided-nodes" => format!("{subject} {verb} routing around other nodes"),
        "published-port" => format!("{subject} cannot reach a published port"),
        "networks" | "address" | "mtu" | "nft" | "vxlan" | "conntrack" => format!("The network needs attention on {subject}"),
        _ => format!("{subject} {verb} reporting a problem"),
    };
    let mut problem = Problem::from_finding(title, finding, Some(Reference::node(nodes[0])));
    if nodes.len() > 1 {
        problem.cause += &format!(" This affects {}.", join_names(&nodes));
    }
    problem
}

fn describe_cluster(inputs: &Inputs<'_>, finding: &Finding) -> Problem {
    let title = match finding.check.as_str() {
        "quorum" => "The quorum is at risk",
        "certificate" => "The root certificate needs a rotation",
        "users" => "A user needs a new credential",
        _ => "The cluster needs attention",
    };
    let mut problem = Problem::from_finding(title.to_owned(), finding, None);
    let unreachable = inputs.managers.iter().filter(|manager| !manager.is_reachable);
    let nodes: Vec<_> = unreachable.filter_map(|manager| inputs.view.state.node(manager.node)).map(|node| &**node).collect();
    if let Some(first) = nodes.first().filter(|_| finding.check == "quorum" && finding.severity == Severity::Error) {
        problem.cause += &format!(" The leader does not reach {}.", join_names(&nodes));
        problem.object = Some(Reference::node(first));
    }
    problem
}

fn join_names(nodes: &[&Node]) -> String {
    let names = nodes.iter().take(NAMES_MAX).map(|node| node_name(node)).collect::<Vec<_>>().join(", ");
    if nodes.len() > NAMES_MAX { format!("{names} and {} more", nodes.len() - NAMES_MAX) } else { names }
}
