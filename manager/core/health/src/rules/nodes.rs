//! Explains what is wrong with the nodes and the managers, for a client that sees the whole
//! cluster.

use crate::{
    Kind, NaturalOrder, Observations, Problem, Reference, Repair, RepairAction, node_name,
    repair::{Remedy, quote},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use swarm_planner::volume_moves::plan_node_restore;
use swarm_state::{Node, State};
use swarm_template::human;
use swarm_types::{
    Availability, Finding, NodeState, REBOOT_LABEL, Role, Severity, Timestamp, causes::PROXY_PREFIX,
};

/// An agent needs less time for a join, a restart or a change of its manager.
const CONNECT_GRACE: Duration = Duration::from_secs(30);
/// A problem of many nodes names this many.
const NAMES_MAX: usize = 5;
const NO_HEARTBEAT: &str = "No heartbeat arrives: the host is off or cut off, its agent has \
    stopped or left, or its dockerd does not respond.";

pub(super) fn check_nodes(
    &Observations { view, findings, routes, now, .. }: &Observations<'_>,
) -> Vec<Problem> {
    if !view.principal.rights.cluster {
        return Vec::new();
    }

    // The doctor needs the right `cluster`. Only the quorum follows from the list of nodes.
    let visible = findings
        .iter()
        .filter(|finding| view.principal.is_cluster_admin() || finding.check == "quorum");
    let reporting: BTreeSet<_> = visible.clone().filter_map(|finding| finding.node_id).collect();
    let others = view
        .state
        .nodes()
        .filter(|node| node.api.status.state == NodeState::Down || !reporting.contains(&node.id()));
    let mut problems: Vec<_> =
        others.filter_map(|node| check_status(&view.state, node, now)).collect();

    for finding in visible.filter(|finding| finding.severity != Severity::Ok) {
        match finding.node_id {
            Some(id) => {
                problems.extend(view.state.node(id).map(|node| describe_node(finding, node, now)))
            }
            None => problems.push(Problem::of_finding(
                finding,
                None,
                now,
                cluster_title(&finding.check).to_owned(),
            )),
        }
    }

    for node in view.state.nodes().filter(|node| {
        node.api.status.state == NodeState::Ready && node.api.description.engine.disk_full
    }) {
        report_full_disk(node, now, &mut problems);
    }

    // A proxy also reports the wrong port of a route, which is no fault of its node.
    let of_routes = routes.routes.iter().flat_map(|route| &route.problems);
    let repeated: BTreeSet<_> = of_routes.map(|finding| finding.message.as_str()).collect();
    problems.retain(|problem| {
        problem
            .message
            .as_ref()
            .is_none_or(|message| !repeated.contains(message.trim_start_matches(PROXY_PREFIX)))
    });

    problems.sort_by(|a, b| rank(a).cmp(&rank(b)));
    problems
}

/// Extends the node's own finding, which names what takes the space. The directory of the engine is
/// the last one that a node checks.
fn report_full_disk(node: &Node, now: Timestamp, problems: &mut Vec<Problem>) {
    const EFFECT: &str = "the disk is full, so new tasks avoid the node";
    let own = problems
        .iter()
        .rposition(|problem| problem.check == "disk" && problem.node == Some(node.id()));
    let finding = match own.map(|index| problems.remove(index).into_finding()) {
        Some(own) => Finding::error("disk", format!("{EFFECT}: {}", own.message), own.advice),
        None => Finding::error(
            "disk",
            EFFECT,
            "Free some space in the directory of dockerd; `swarm doctor` names what takes it",
        ),
    };

    // Little free space may have been an error already.
    problems.push(Problem { extent: 1, ..describe_node(&finding, node, now) });
}

fn rank(problem: &Problem) -> impl Ord {
    problem
        .object
        .as_ref()
        .map(|node| (problem.check != "node", &problem.check, NaturalOrder(&node.name)))
}

/// Returns the advice for a node that has no session with a manager.
#[must_use]
pub fn advise_absent_node(node: &Node) -> String {
    let id = node.id();
    let removal = match node.api.spec.role {
        // `node rm` refuses a member of Raft, even with `--force`.
        Role::Manager => format!("`swarm node demote {id}` and then `swarm node rm {id}`"),
        Role::Worker => format!("`swarm node rm {id}`"),
    };

    format!("Run `swarm doctor` on that host, or {removal} if the host is gone")
}

/// Returns the sentence for a node that is down, if a backup can bring some of its data back.
fn advise_node_restore(state: &State, node: &Node) -> Option<String> {
    state.backups().settings()?;

    let has_restores =
        plan_node_restore(state, node.id().as_str()).is_ok_and(|plan| !plan.restores.is_empty());
    let host = &node.api.description.hostname;
    has_restores.then(|| {
        format!("If it is lost, `swarm volume restore --all --from {host}` restores its backups")
    })
}

/// The removal of a node is the last choice, because no command can then read its data.
fn choose_down_remedy(state: &State, node: &Node, has_restores: bool) -> Remedy {
    let id = node.id();
    let name = node_name(node);
    let button = |action, command| {
        Remedy::button(Repair::on_node(action, name, Reference::node(node)), command)
    };

    let is_rebooting = node.api.spec.labels.contains_key(REBOOT_LABEL);
    let has_data = state.volumes().iter().any(|volume| volume.homes().any(|(home, _)| home == id));

    if has_restores && !is_rebooting {
        button(
            RepairAction::RestoreNode,
            format!("swarm volume restore --all --from {}", quote(name)),
        )
    } else if has_data || is_rebooting {
        Remedy::command("swarm doctor # on that host")
    } else if node.api.spec.role == Role::Manager {
        button(RepairAction::DemoteNode, format!("swarm node demote {id}"))
    } else {
        button(RepairAction::RemoveNode, format!("swarm node rm {id}"))
    }
}

fn check_status(state: &State, node: &Node, now: Timestamp) -> Option<Problem> {
    let status = &node.api.status;
    let advice = || advise_absent_node(node);

    let finding = match status.state {
        NodeState::Down => {
            let time = human::duration(now.as_nanos().saturating_sub(node.state_since.as_nanos()))
                .to_lowercase();
            let finding = if node.api.spec.availability == Availability::Drain {
                Finding::warning
            } else {
                Finding::error
            };
            let restore = advise_node_restore(state, node);
            let remedy = choose_down_remedy(state, node, restore.is_some());
            let advice = match restore {
                Some(restore) => format!("{}. {restore}", advice()),
                None => advice(),
            };
            let finding = finding(
                "node",
                format!("the node has been down for {time} ({})", status.message),
                advice,
            );
            return Some(Problem {
                cause: NO_HEARTBEAT.to_owned(),
                ..describe_node(&finding, node, node.state_since).with_remedy(remedy)
            });
        }
        NodeState::Unknown | NodeState::Disconnected => {
            if now.since(node.state_since) <= CONNECT_GRACE {
                return None;
            }

            let finding =
                Finding::warning("session", "the agent has no session with a manager", advice());
            return Some(describe_node(&finding, node, node.state_since));
        }
        NodeState::Ready if node.api.description.engine.unresponsive => Finding::error(
            "engine",
            "the engine does not respond, so the node gets no new tasks",
            "Restart dockerd on the host",
        ),
        NodeState::Ready if status.message.is_empty() => return None,
        NodeState::Ready => {
            Finding::warning("status", &status.message, "Run `swarm doctor` on the host")
        }
    };

    Some(describe_node(&finding, node, now))
}

fn describe_node(finding: &Finding, node: &Node, since: Timestamp) -> Problem {
    let title = node_title(&finding.check, node_name(node), "is");
    Problem {
        node: Some(node.id()),
        ..Problem::of_finding(finding, Some(Reference::node(node)), since, title)
    }
}

fn node_title(check: &str, subject: &str, verb: &str) -> String {
    match check {
        "node" => format!("{subject} {verb} down"),
        "session" => format!("{subject} {verb} not connected"),
        "disk" => format!("{subject} {verb} short of disk space"),
        "clock" => format!("The clock is wrong on {subject}"),
        "engine" | "certificate" | "proxy" | "firewall" | "manager" => {
            format!("The {check} needs attention on {subject}")
        }
        "manager-path" => format!("{subject} cannot reach a manager"),
        "vxlan-path" | "wireguard-path" => format!("{subject} cannot reach other nodes"),
        "avoided-nodes" => format!("{subject} {verb} routing around other nodes"),
        "published-port" => format!("{subject} cannot reach a published port"),
        "networks" | "address" | "mtu" | "nft" | "vxlan" | "conntrack" => {
            format!("The network needs attention on {subject}")
        }
        _ => format!("{subject} {verb} reporting a problem"),
    }
}

fn cluster_title(check: &str) -> &'static str {
    match check {
        "quorum" => "The quorum is at risk",
        "certificate" => "The root certificate needs a rotation",
        "sso" => "Single sign-on needs attention",
        _ => "The cluster needs attention",
    }
}

/// Turns the equal problems of several nodes into one, which has the key of the first node.
#[must_use]
pub fn merge_nodes(problems: Vec<Problem>) -> Vec<Problem> {
    let mut positions = BTreeMap::new();
    let mut groups = Vec::<(Problem, Vec<String>)>::new();
    for problem in problems {
        let name = problem
            .object
            .as_ref()
            .filter(|object| object.kind == Kind::Node && problem.message.is_some())
            .map(|object| object.name.clone());
        let key = (problem.check.clone(), problem.cause.clone(), problem.severity);
        let position = if name.is_some() {
            *positions.entry(key).or_insert(groups.len())
        } else {
            groups.len()
        };

        match groups.get_mut(position) {
            Some((first, names)) => {
                // An action for one node would hide the others.
                if first.command != problem.command {
                    *first = std::mem::take(first).with_remedy(Remedy::list_nodes());
                }
                names.extend(name);
            }
            None => groups.push((problem, Vec::from_iter(name))),
        }
    }

    for (problem, names) in groups.iter_mut().filter(|(_, names)| names.len() > 1) {
        let rest = if names.len() > NAMES_MAX {
            format!(" and {} more", names.len() - NAMES_MAX)
        } else {
            String::new()
        };
        problem.title = node_title(&problem.check, &format!("{} nodes", names.len()), "are");
        if let Some(first) = problem.node {
            problem.advice = problem.advice.replace(first.as_str(), "NODE");
        }
        problem.cause +=
            &format!(" This affects {}{rest}.", names[..names.len().min(NAMES_MAX)].join(", "));
    }

    groups.into_iter().map(|(problem, _)| problem).collect()
}
