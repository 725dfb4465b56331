//! Collects what `manager/core/health` needs beside the state, for the doctor, the web UI and the
//! metrics. Only the doctor waits for the nodes.

use super::survey::{ClusterSurvey, LeaderFaults};
use crate::{
    api::{
        Context,
        commit::require_cluster,
        status::{ApiResult, json},
    },
    routes::check_proxy,
    store::Peer,
};
use http::StatusCode;
use std::{collections::BTreeMap, time::Duration};
use swarm_access::View;
use swarm_health::{Observations, Problem, check_missing_backups, find_problems, node_name};
use swarm_pki::RootBundle;
use swarm_protocol::DiagnoseRequest;
use swarm_state::{Node, State};
use swarm_types::{Finding, Labels, NodeState, PortHandover, Severity, Timestamp};

/// A controller also fails during a conflict or an election.
const CONTROLLER_GRACE: Duration = Duration::from_secs(30);
/// The default lifetime of a node certificate. It leaves time for a rotation that waits for nodes
/// that are down.
const ROOT_DAYS_MIN: u64 = 90;

impl ClusterSurvey {
    /// Uses the last findings of the nodes, except where the state has newer facts. The nodes run
    /// their checks only for the API port and for alerts.
    pub(crate) fn list_problems(&self, context: &Context, view: &View) -> Vec<Problem> {
        let is_responsive = |node: &Node| {
            node.api.status.state == NodeState::Ready && !node.api.description.engine.unresponsive
        };
        let is_current = |finding: &&Finding| match finding.check.as_str() {
            "node" | "quorum" | "session" => false,
            "manager-path" if self.peers.iter().any(|peer| peer.reachable == Some(false)) => false,
            _ => finding
                .node_id
                .and_then(|id| view.state.node(id))
                .is_some_and(|node| is_responsive(node)),
        };

        let has_readers =
            view.state.api_port().is_some() || view.state.alerts().shortest_wait().is_some();
        let mut findings: Vec<Finding> = if view.principal.is_cluster_admin() && has_readers {
            context.findings.current().iter().filter(is_current).cloned().collect()
        } else {
            Vec::new()
        };

        self.evaluate(context, view, &mut findings)
    }

    /// Adds the checks of the managers to the `findings` of the nodes.
    fn evaluate(
        &self,
        context: &Context,
        view: &View,
        findings: &mut Vec<Finding>,
    ) -> Vec<Problem> {
        let Self { now, ref peers, ref tally, ref routes } = *self;
        findings.extend(check_quorum(&view.state, peers));
        findings.push(super::encryption::check_exposure(&view.state));
        findings.extend(check_proxy(&view.state, routes));
        if let Some(cluster) = view.state.cluster() {
            findings.push(check_root(&cluster.api.tls_info.trust_root, now));
            merge_adoption(findings, &cluster.api.spec.labels);
        }

        let is_leader = context.store.leadership().borrow().is_own();
        let LeaderFaults {
            controllers,
            ref login_failures,
            ref autoscale_obstacles,
            ref slow_backups,
        } = if is_leader {
            observe_leader_faults(context, &view.state)
        } else {
            context.summarizer.leader_report().faults.clone()
        };
        findings.extend(controllers);

        let observations = Observations {
            view,
            now,
            tally,
            routes,
            findings,
            login_failures,
            autoscale_obstacles,
            slow_backups,
        };
        let mut problems = find_problems(&observations);
        context
            .problem_starts
            .lock()
            .expect("the lock is not poisoned")
            .backdate(&mut problems, now);
        problems
    }
}

fn observe_leader_faults(context: &Context, state: &State) -> LeaderFaults {
    let mut controllers = Vec::new();
    for (name, (_, error)) in context
        .controller_failures
        .borrow()
        .iter()
        .filter(|(_, (since, _))| since.elapsed() > CONTROLLER_GRACE)
    {
        let message = format!("the leader's controller {name:?} keeps failing: {error}");
        controllers.push(Finding::error("controller", message, "Read the log of the leader"));
    }

    let statuses = state
        .services()
        .filter_map(|service| Some((service.id, context.autoscaling.status(service)?)));
    let blocked = statuses.filter(|(_, status)| status.obstacle.is_some());
    let login_failures = context.login_failures.borrow().clone();
    let autoscale_obstacles = blocked.map(|(id, status)| (id, status.message)).collect();

    LeaderFaults {
        controllers,
        login_failures,
        autoscale_obstacles,
        slow_backups: context.backup_progress.slow_backups(),
    }
}

pub(crate) fn read_leader_faults(context: &Context, view: &View) -> ApiResult {
    json(StatusCode::OK, &observe_leader_faults(context, &view.state))
}

/// Responds with the problems, and with the checks that have passed.
pub(crate) async fn check_cluster(context: &Context, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    let survey = ClusterSurvey::new(view, context.store.peers());

    let responses =
        context.forward.diagnose(DiagnoseRequest { network: None, run_checks: true }).await;
    let mut responses: BTreeMap<_, _> =
        responses.into_iter().map(|response| (response.node_id, response.findings)).collect();

    let mut findings = Vec::new();
    for node in view.state.nodes() {
        let id = Some(node.id());
        let reported = responses.remove(&id).filter(|reported| !reported.is_empty());
        let of_node = reported.unwrap_or_else(|| Vec::from_iter(describe_silent_node(node)));
        findings.extend(
            of_node.into_iter().map(|finding| finding.on_node(id, &node.api.description.hostname)),
        );
    }

    let problems = survey.evaluate(context, view, &mut findings);
    findings.retain(|finding| finding.severity == Severity::Ok);
    if problems.iter().all(|problem| problem.check != Finding::TASKS) {
        findings.push(Finding::ok(Finding::TASKS, "no service has a fault"));
    }
    findings.extend(check_missing_backups(&view.state));

    for problem in problems {
        let hostname = problem
            .node
            .and_then(|id| view.state.node(id))
            .map(|node| node.api.description.hostname.clone());
        findings.extend(
            problem
                .into_findings()
                .into_iter()
                .map(|line| Finding { hostname: hostname.clone().unwrap_or_default(), ..line }),
        );
    }

    json(StatusCode::OK, &findings)
}

/// Replaces the nodes' warnings about Docker's swarm with one for the cluster.
fn merge_adoption(findings: &mut Vec<Finding>, cluster_labels: &Labels) {
    let of_nodes = findings.extract_if(.., |finding| finding.check == Finding::ADOPTION);
    let mut hosts: Vec<_> = of_nodes.map(|finding| finding.hostname).collect();
    hosts.sort();

    if !hosts.is_empty() {
        findings.push(Finding::unfinished_adoption(format!(
            "dockerd is in its own swarm mode on {}",
            hosts.join(", ")
        )));
    } else if cluster_labels.keys().any(|name| name.starts_with(PortHandover::LABEL_PREFIX)) {
        let message = "the nodes still leave published ports unreserved for Docker's swarm";
        findings.push(Finding::warning(Finding::ADOPTION, message, "Run `swarm adopt finish`"));
    }
}

fn check_quorum(state: &State, peers: &[Peer]) -> Vec<Finding> {
    let locate = |Peer { node_id, addr, .. }: &Peer| {
        state.node(*node_id).map_or(addr.clone(), |node| format!("{addr} ({})", node_name(node)))
    };
    let voters = peers.iter().filter(|peer| peer.voter);
    let unreachable: Vec<_> =
        voters.clone().filter(|peer| peer.reachable == Some(false)).map(locate).collect();
    let total = voters.count();

    let message = format!(
        "{} of {total} managers are reachable, and the quorum is {}",
        total - unreachable.len(),
        total / 2 + 1
    );
    let quorum = match unreachable.join(", ") {
        addrs if !addrs.is_empty() => {
            Finding::error("quorum", message, format!("Start or demote the managers at {addrs}"))
        }
        _ if total == 2 => Finding::warning(
            "quorum",
            message,
            "Promote a third manager, because the loss of either stops all writes",
        ),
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

fn check_root(pem: &str, now: Timestamp) -> Finding {
    const ADVICE: &str = "Run `swarm ca --rotate`";
    let days = match RootBundle::from_pem(pem) {
        Ok(roots) => Timestamp::from_system(roots.not_after()).since(now).as_secs() / 86_400,
        Err(error) => {
            return Finding::error(
                "certificate",
                format!("the root certificate is invalid: {error}"),
                ADVICE,
            );
        }
    };

    let message = format!("the root certificate has {days} days left");
    match days {
        0 => Finding::error("certificate", message, ADVICE),
        1..ROOT_DAYS_MIN => Finding::warning("certificate", message, ADVICE),
        _ => Finding::ok("certificate", message),
    }
}

/// The state explains a node that is down.
fn describe_silent_node(node: &Node) -> Option<Finding> {
    let advice = format!(
        "Run `swarm doctor` on that host, or `swarm node rm {}` if the host is gone",
        node.id()
    );
    match node.api.status.state {
        NodeState::Ready => Some(Finding::error(
            "node",
            "the node sent no results",
            "Run `swarm doctor --local` on that host",
        )),
        NodeState::Unknown => {
            Some(Finding::warning("node", "the node has joined and never connected", advice))
        }
        NodeState::Disconnected => Some(Finding::error("node", "the node is disconnected", advice)),
        NodeState::Down => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::NodeId;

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
            check_quorum(&State::default(), &(1..).zip(reachable).map(peer).collect::<Vec<_>>())
                .remove(0)
        };
        assert_eq!(
            [1, 2, 3].map(|count| check(&vec![true; count]).severity),
            [Severity::Ok, Severity::Warning, Severity::Ok]
        );
        let expected = Finding::error(
            "quorum",
            "2 of 3 managers are reachable, and the quorum is 2",
            "Start or demote the managers at m2:2377",
        );
        assert_eq!(check(&[true, false, true]), expected);
    }

    #[test]
    fn the_root_certificate_is_reported_before_it_expires() {
        let ca = swarm_pki::RootCa::create(std::time::SystemTime::now()).unwrap();
        let check = |days: u64| {
            check_root(
                ca.roots().pem(),
                Timestamp::from_system(ca.roots().not_after() - Duration::from_secs(days * 86_400)),
            )
        };
        assert_eq!(
            [90, 89, 0].map(|days| check(days).severity),
            [Severity::Ok, Severity::Warning, Severity::Error]
        );
        assert_eq!(check(12).message, "the root certificate has 12 days left");
    }

    #[test]
    fn an_unfinished_adoption_is_one_warning() {
        let merge = |hosts: &[&str], labels: &Labels| {
            let mut findings = hosts
                .iter()
                .map(|host| Finding::unfinished_adoption("").on_node(None, host))
                .collect();
            merge_adoption(&mut findings, labels);
            Vec::from_iter(findings.into_iter().map(|finding| finding.message))
        };
        let labels = Labels::from([(PortHandover::label("web"), "override".to_owned())]);
        assert_eq!(merge(&["h2", "h1"], &labels), ["dockerd is in its own swarm mode on h1, h2"]);
        assert_eq!(merge(&[], &labels).len(), 1);
        assert!(merge(&[], &Labels::new()).is_empty());
    }
}
