//! Runs the cluster's checks of `swarm doctor`, and collects the findings of all nodes.

use crate::{
    api::{
        Context,
        commit::require_cluster,
        status::{ApiResult, json},
    },
    store::Peer,
};
use http::StatusCode;
use std::collections::BTreeMap;
use swarm_access::{Principal, View};
use swarm_pki::RootBundle;
use swarm_planner::{SLOW_START, is_slow_start};
use swarm_protocol::DiagnoseRequest;
use swarm_state::{Node, Service, State, Task};
use swarm_template::human;
use swarm_types::{Finding, Labels, NodeState, PortHandover, TaskState, Timestamp};

/// The default lifetime of a node certificate. It leaves time for a rotation that waits for nodes that are down.
const ROOT_DAYS_MIN: u64 = 90;

pub(crate) async fn check_cluster(context: &Context, state: &State) -> ApiResult {
    let now = crate::now();
    let mut findings = check_quorum(&context.store.peers());
    findings.push(check_root(&require_cluster(state)?.api.tls_info.trust_root, now));
    findings.push(super::encryption::check_exposure(state));
    findings.extend(check_tasks(state, now));
    findings.extend(swarm_summary::problems::findings(&View { state: state.clone(), principal: Principal::local() }, now));
    findings.extend(state.services().filter_map(|service| check_autoscaling(context, service)));
    findings.extend(crate::routes::check_routes(state, now));
    findings.extend(crate::api::users::check_credentials(state, now));
    let responses = context.forward.diagnose(DiagnoseRequest { network: None, run_checks: true }).await;
    let mut responses: BTreeMap<_, _> = responses.into_iter().map(|response| (response.node_id, response.findings)).collect();
    for node in state.nodes() {
        let id = Some(node.id());
        let reported = responses.remove(&id).filter(|reported| !reported.is_empty());
        let of_node = reported.unwrap_or_else(|| vec![describe_silent_node(node, now)]);
        findings.extend(of_node.into_iter().map(|finding| finding.on_node(id, &node.api.description.hostname)));
    }
    merge_adoption(&mut findings, &require_cluster(state)?.api.spec.labels);
    json(StatusCode::OK, &findings)
}

/// Replaces the nodes' warnings about Docker's swarm with one for the cluster.
fn merge_adoption(findings: &mut Vec<Finding>, cluster_labels: &Labels) {
    let of_nodes = findings.extract_if(.., |finding| finding.check == Finding::ADOPTION);
    let mut hosts: Vec<_> = of_nodes.map(|finding| finding.hostname).collect();
    hosts.sort();
    if !hosts.is_empty() {
        findings.push(Finding::unfinished_adoption(format!("dockerd is in its own swarm mode on {}", hosts.join(", "))));
    } else if cluster_labels.keys().any(|name| name.starts_with(PortHandover::LABEL_PREFIX)) {
        let message = "the nodes still leave published ports unreserved for Docker's swarm";
        findings.push(Finding::warning(Finding::ADOPTION, message, "Run `swarm adopt finish`"));
    }
}

pub(in crate::api) fn check_quorum(peers: &[Peer]) -> Vec<Finding> {
    let voters = peers.iter().filter(|peer| peer.voter);
    let unreachable: Vec<_> = voters.clone().filter(|peer| peer.reachable == Some(false)).map(|peer| peer.addr.as_str()).collect();
    let total = voters.count();
    let message = format!("{} of {total} managers are reachable, and the quorum is {}", total - unreachable.len(), total / 2 + 1);
    let quorum = match unreachable.join(", ") {
        addrs if !addrs.is_empty() => Finding::error("quorum", message, format!("Start or demote the managers at {addrs}")),
        _ if total == 2 => Finding::warning("quorum", message, "Promote a third manager, because the loss of either stops all writes"),
        _ => Finding::ok("quorum", message),
    };
    let learners = peers.iter().filter(|peer| !peer.voter).map(|peer| {
        Finding::warning(
            "quorum",
            format!("the manager at {} does not vote yet", peer.addr),
            "If this lasts, open its port to the other managers",
        )
    });
    std::iter::once(quorum).chain(learners).collect()
}

pub(in crate::api) fn check_root(pem: &str, now: Timestamp) -> Finding {
    const ADVICE: &str = "Run `swarm ca --rotate`";
    let days = match RootBundle::from_pem(pem) {
        Ok(roots) => Timestamp::from_system(roots.not_after()).since(now).as_secs() / 86_400,
        Err(error) => return Finding::error("certificate", format!("the root certificate is invalid: {error}"), ADVICE),
    };
    let message = format!("the root certificate has {days} days left");
    match days {
        0 => Finding::error("certificate", message, ADVICE),
        1..ROOT_DAYS_MIN => Finding::warning("certificate", message, ADVICE),
        _ => Finding::ok("certificate", message),
    }
}

fn describe_silent_node(node: &Node, now: Timestamp) -> Finding {
    let status = &node.api.status;
    let advice = format!("Run `swarm doctor` on that host, or `swarm node rm {}` if the host is gone", node.id());
    match status.state {
        NodeState::Ready => Finding::error("node", "the node sent no results", "Run `swarm doctor --local` on that host"),
        NodeState::Unknown => Finding::warning("node", "the node has joined and never connected", advice),
        NodeState::Down | NodeState::Disconnected => {
            let since = human::duration(now.as_nanos().saturating_sub(node.state_since.as_nanos())).to_lowercase();
            Finding::error("node", format!("the node has been {} for {since} ({})", status.state, status.message), advice)
        }
    }
}

fn check_autoscaling(context: &Context, service: &Service) -> Option<Finding> {
    let status = context.autoscaling.status(service).filter(|status| status.obstacle.is_some())?;
    let name = &service.current.spec.name;
    let message = format!("service {name} cannot follow its load: {}", status.message);
    Some(Finding::warning("autoscale", message, format!("See `swarm service inspect --pretty {name}`")))
}

/// Returns one finding per service and reason.
fn check_tasks(state: &State, now: Timestamp) -> Vec<Finding> {
    let mut findings = Vec::new();
    for service in state.services() {
        let tasks = || state.tasks_of_service(service.id);
        let failed = tasks().filter(|task| matches!(task.status.state, TaskState::Failed | TaskState::Rejected));
        let last_error = failed.max_by_key(|task| task.updated_at).map(|task| task.status.err.as_str());
        let mut counts = BTreeMap::<String, usize>::new();
        for reason in tasks().filter_map(|task| wait_reason(task, last_error, now)) {
            *counts.entry(reason).or_default() += 1;
        }
        let name = &service.current.spec.name;
        findings.extend(counts.into_iter().map(|(reason, count)| {
            let message = format!("service {name} has {count} waiting {}: {reason}", if count == 1 { "task" } else { "tasks" });
            Finding::warning("tasks", message, format!("See `swarm service ps --no-trunc {name}`, and change the service or the nodes"))
        }));
    }
    if findings.is_empty() { vec![Finding::ok("tasks", "no task waits")] } else { findings }
}

/// `last_error` is the error of the service's newest failed task.
fn wait_reason(task: &Task, last_error: Option<&str>, now: Timestamp) -> Option<String> {
    let state = task.status.state;
    if state >= TaskState::Running || task.desired_state > TaskState::Complete {
        return None;
    }
    match last_error {
        _ if !task.status.err.is_empty() => Some(task.status.err.clone()),
        Some(error) if task.start_after.is_some_and(|start| start > now) => Some(format!("restart delay after a failure ({error})")),
        _ => is_slow_start(task, now).then(|| format!("{state} for more than {} s", SLOW_START.as_secs())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use swarm_types::{NodeId, Severity, SpecId, TaskId};

    #[test]
    fn an_unreachable_manager_is_an_error_and_two_managers_are_a_warning() {
        let check = |reachable: &[bool]| {
            let peer = |(n, reachable): (u8, &bool)| Peer {
                node_id: NodeId::from_random([n; 16]),
                raft_id: n.into(),
                addr: format!("m{n}:2377"),
                voter: true,
                leader: n == 1,
                reachable: Some(*reachable),
            };
            check_quorum(&(1..).zip(reachable).map(peer).collect::<Vec<_>>()).remove(0)
        };
        assert_eq!([1, 2, 3].map(|count| check(&vec![true; count]).severity), [Severity::Ok, Severity::Warning, Severity::Ok]);
        let expected =
            Finding::error("quorum", "2 of 3 managers are reachable, and the quorum is 2", "Start or demote the managers at m2:2377");
        assert_eq!(check(&[true, false, true]), expected);
    }

    #[test]
    fn the_root_certificate_is_reported_before_it_expires() {
        let ca = swarm_pki::RootCa::create(std::time::SystemTime::now()).unwrap();
        let check =
            |days: u64| check_root(ca.roots().pem(), Timestamp::from_system(ca.roots().not_after() - Duration::from_secs(days * 86_400)));
        assert_eq!([90, 89, 0].map(|days| check(days).severity), [Severity::Ok, Severity::Warning, Severity::Error]);
        assert_eq!(check(12).message, "the root certificate has 12 days left");
    }

    #[test]
    fn an_unfinished_adoption_is_one_warning() {
        let merge = |hosts: &[&str], labels: &Labels| {
            let mut findings = hosts.iter().map(|host| Finding::unfinished_adoption("").on_node(None, host)).collect();
            merge_adoption(&mut findings, labels);
            Vec::from_iter(findings.into_iter().map(|finding| finding.message))
        };
        let labels = Labels::from([(PortHandover::label("web"), "override".to_owned())]);
        assert_eq!(merge(&["h2", "h1"], &labels), ["dockerd is in its own swarm mode on h1, h2"]);
        assert_eq!(merge(&[], &labels).len(), 1);
        assert!(merge(&[], &Labels::new()).is_empty());
    }

    #[test]
    fn a_task_waits_if_it_is_slow_or_follows_a_failure() {
        let start = Timestamp::from_nanos(1);
        let later = start.after(2 * SLOW_START);
        let mut task = swarm_fixtures::task(TaskId::from_random([1; 16]), SpecId::from_random([1; 16]), start);
        task.status.state = TaskState::Preparing;
        assert_eq!(wait_reason(&task, Some("exit 3"), start), None);
        assert_eq!(wait_reason(&task, None, later).unwrap(), "preparing for more than 60 s");
        (task.status.state, task.desired_state, task.start_after) = (TaskState::Ready, TaskState::Ready, Some(later.after(SLOW_START)));
        assert_eq!(wait_reason(&task, None, later), None);
        assert_eq!(wait_reason(&task, Some("exit 3"), later).unwrap(), "restart delay after a failure (exit 3)");
        task.desired_state = TaskState::Shutdown;
        assert_eq!(wait_reason(&task, Some("exit 3"), later), None);
    }
}
