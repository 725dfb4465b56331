//! Lists what is wrong now, with causes and advice.

mod alerts;
mod backup_owner;
mod backups;
mod blocked_jobs;
mod crashes;
mod data;
mod deployment;
mod identity;
pub(crate) mod nodes;
mod primary;
mod quorum;
mod registries;
mod rehearsal;
mod rollbacks;
mod routes;
mod service;
mod stacks;
mod task_remedies;
mod users;
mod workloads;

use crate::{
    observations::Observations,
    problem::{Problem, UPDATE_KEY_SUFFIX},
    reference::{Kind, NaturalOrder},
};
use std::{cmp::Reverse, collections::BTreeMap};
use swarm_state::{Node, Service, State};
use swarm_types::Finding;

/// Each rule with the name of its check. A finding keeps its own name. Nodes come first, because
/// they often cause the other problems.
const RULES: &[(&str, Rule)] = &[
    ("node", Rule::Cluster(nodes::check_nodes)),
    ("identity", Rule::Node(identity::check_copies)),
    ("rehearsal", Rule::Cluster(rehearsal::check_rehearsal)),
    ("users", Rule::Cluster(users::check_credentials)),
    ("registry", Rule::Cluster(registries::check_logins)),
    ("device", Rule::Node(workloads::check_devices)),
    ("volume", Rule::Node(workloads::check_moves)),
    ("data", Rule::Cluster(data::check_copies)),
    ("data", Rule::Cluster(data::check_newer_copies)),
    ("files", Rule::Service(data::check_container_files)),
    (Finding::TASKS, Rule::Service(service::check_tasks)),
    (Finding::TASKS, Rule::Service(crashes::check_repeated_failures)),
    ("members", Rule::Service(quorum::check_held_stops)),
    ("schedule", Rule::Service(workloads::check_last_run)),
    ("schedule", Rule::Cluster(blocked_jobs::check_placement)),
    ("sidecar", Rule::Service(workloads::check_primary)),
    ("primary", Rule::Service(primary::check_claims)),
    ("primary", Rule::Service(primary::check_vacancy)),
    ("primary", Rule::Service(primary::check_probes)),
    ("placement", Rule::Service(workloads::check_affinities)),
    ("autoscale", Rule::Service(workloads::check_autoscaling)),
    ("secret", Rule::Service(workloads::check_rotations)),
    ("grants", Rule::Service(workloads::check_grants)),
    ("deployment", Rule::Cluster(deployment::check_deployments)),
    ("budget", Rule::Cluster(stacks::check_budgets)),
    ("names", Rule::Cluster(stacks::check_names)),
    ("route", Rule::Cluster(routes::check_routes)),
    ("backup", Rule::Cluster(backups::check_sources)),
    ("backup-coverage", Rule::Cluster(backups::check_coverage)),
    ("backup-owner", Rule::Cluster(backup_owner::check_owner)),
    ("backup-slow", Rule::Cluster(backups::check_slow_steps)),
    ("backup-share", Rule::Cluster(backups::check_shares)),
    ("backup-versions", Rule::Cluster(backups::check_versions)),
    ("alert", Rule::Cluster(alerts::check_channels)),
];

enum Rule {
    /// Must respect the rights of the view itself.
    Cluster(fn(&Observations<'_>) -> Vec<Problem>),
    /// Runs only for a view of the whole cluster.
    Node(fn(&Observations<'_>, &Node) -> Vec<Problem>),
    Service(fn(&Observations<'_>, &Service) -> Option<Problem>),
}

/// Returns one problem for each check and object, errors first.
#[must_use]
pub fn find_problems(inputs: &Observations<'_>) -> Vec<Problem> {
    let view = inputs.view;
    let mut services = view.services();
    services.sort_by_key(|&service| NaturalOrder(&service.current.spec.name));

    let mut positions = BTreeMap::new();
    let mut problems = Vec::<Problem>::new();
    for (check, rule) in RULES {
        let found = match rule {
            Rule::Cluster(find) => find(inputs),
            Rule::Node(find) if view.principal.rights.cluster => {
                view.state.nodes().flat_map(|node| find(inputs, node)).collect()
            }
            Rule::Node(_) => Vec::new(),
            Rule::Service(find) => {
                services.iter().filter_map(|service| find(inputs, service)).collect()
            }
        };

        for mut problem in found {
            problem.repair = problem.repair.take().filter(|repair| repair.is_allowed(view));
            let problem = identify(&view.state, check, problem);
            let position = *positions.entry(problem.key.clone()).or_insert(problems.len());
            match problems.get_mut(position) {
                Some(first) => first.merge(problem),
                None => problems.push(problem),
            }
        }
    }

    problems.sort_by_key(|problem| Reverse(problem.severity));
    problems
}

/// Sets the check and the key. The start of an alert is stored, so it is the same on all managers.
fn identify(state: &State, check: &str, problem: Problem) -> Problem {
    let check = if problem.check.is_empty() { check.to_owned() } else { problem.check };
    let key = match (&problem.object, problem.service) {
        // Services of several stacks may have routes for one host.
        (Some(object), Some(service)) if object.kind == Kind::Route => {
            format!("{check}/{}/{service}", object.id)
        }
        (Some(object), _) if problem.is_update_only => {
            format!("{check}/{}{UPDATE_KEY_SUFFIX}", object.id)
        }
        (Some(object), _) => format!("{check}/{}", object.id),
        (None, _) => format!("{check}/cluster"),
    };

    let alert = state
        .alerts()
        .log()
        .and_then(|log| log.open.get(&key))
        .filter(|open| open.api.ended_at.is_none());
    let since = alert.map_or(problem.since, |open| problem.since.min(open.api.since));
    Problem { key, check, since, ..problem }
}
