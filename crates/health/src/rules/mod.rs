//! Lists what is wrong now, with causes and advice.

mod data;
mod deployment;
pub(crate) mod nodes;
mod registries;
mod routes;
mod service;
mod users;
mod workloads;

use crate::{observations::Observations, problem::Problem, reference::NaturalOrder};
use std::{cmp::Reverse, collections::BTreeMap};
use swarm_state::{Node, Service};
use swarm_types::Finding;

/// Each rule with the name of its check. A finding keeps its own name. Nodes come first, because they often cause the other problems.
const RULES: &[(&str, Rule)] = &[
    ("node", Rule::Cluster(nodes::check_nodes)),
    ("users", Rule::Cluster(users::check_credentials)),
    ("registry", Rule::Cluster(registries::check_logins)),
    ("device", Rule::Node(workloads::check_devices)),
    ("volume", Rule::Node(workloads::check_moves)),
    ("data", Rule::Cluster(data::check_copies)),
    (Finding::TASKS, Rule::Service(service::check_tasks)),
    ("schedule", Rule::Service(workloads::check_last_run)),
    ("sidecar", Rule::Service(workloads::check_primary)),
    ("placement", Rule::Service(workloads::check_affinities)),
    ("autoscale", Rule::Service(workloads::check_autoscaling)),
    ("deployment", Rule::Cluster(deployment::check_deployments)),
    ("route", Rule::Cluster(routes::check_routes)),
];

enum Rule {
    /// Must respect the rights of the view itself.
    Cluster(fn(&Observations<'_>) -> Vec<Problem>),
    /// Runs only for a view of the whole cluster.
    Node(fn(&Observations<'_>, &Node) -> Vec<Problem>),
    Service(fn(&Observations<'_>, &Service) -> Option<Problem>),
}

/// Returns the errors first.
#[must_use]
pub fn find_problems(inputs: &Observations<'_>) -> Vec<Problem> {
    let view = inputs.view;
    let mut services = view.services();
    services.sort_by_key(|&service| NaturalOrder(&service.current.spec.name));
    let mut counts = BTreeMap::<String, usize>::new();
    let mut problems = Vec::new();
    for (check, rule) in RULES {
        let found = match rule {
            Rule::Cluster(find) => find(inputs),
            Rule::Node(find) => view.state.nodes().filter(|_| view.principal.rights.cluster).flat_map(|node| find(inputs, node)).collect(),
            Rule::Service(find) => services.iter().filter_map(|service| find(inputs, service)).collect(),
        };
        for problem in found {
            let check = if problem.check.is_empty() { (*check).to_owned() } else { problem.check };
            let key = format!("{check}/{}", problem.object.as_ref().map_or("cluster", |object| &object.id));
            // One check may fail twice, for example on two disks of a node.
            let count = *counts.entry(key.clone()).and_modify(|count| *count += 1).or_insert(1);
            problems.push(Problem { key: if count == 1 { key } else { format!("{key}/{count}") }, check, ..problem });
        }
    }
    problems.sort_by_key(|problem| Reverse(problem.severity));
    problems
}
