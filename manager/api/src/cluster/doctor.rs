//! Serves `swarm doctor`. Unlike the web UI and the metrics, it waits for the checks of the nodes.

use crate::{Context, sso::diagnosis::check_logins};
use http::StatusCode;
use swarm_access::View;
use swarm_admission::{
    commit::require_cluster,
    status::{ApiResult, json},
};
use swarm_health::{advise_absent_node, check_missing_backups};
use swarm_monitoring::ClusterSurvey;
use swarm_nodes::relay::{Diagnose, Selection};
use swarm_protocol::DiagnoseRequest;
use swarm_state::Node;
use swarm_types::{Finding, NodeState, Severity};

pub(crate) fn read_leader_faults(context: &Context, view: &View) -> ApiResult {
    json(StatusCode::OK, &context.status.observe_faults(&view.state))
}

/// Responds with the problems, and with the checks that have passed.
pub(crate) async fn check_cluster(context: &Context, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    let survey = ClusterSurvey::new(view, context.store.peers());

    let (mut diagnoses, mut findings) = tokio::join!(
        context.nodes.ask::<Diagnose>(Selection::All, &DiagnoseRequest::CHECKS),
        Box::pin(check_logins(context, &view.state)),
    );

    for node in view.state.nodes() {
        let id = Some(node.id());
        let of_node = match diagnoses.by_node.remove(&node.id()) {
            Some(diagnosis) if !diagnosis.findings.is_empty() => diagnosis.findings,
            _ => Vec::from_iter(describe_silent_node(node)),
        };
        findings.extend(
            of_node.into_iter().map(|finding| finding.on_node(id, &node.api.description.hostname)),
        );
    }

    let problems = survey.evaluate(&context.problems, view, &mut findings);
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

/// The state explains a node that is down.
fn describe_silent_node(node: &Node) -> Option<Finding> {
    let advice = advise_absent_node(node);
    let ask_host = "Run `swarm doctor --local` on that host";
    let status = &node.api.status;

    match status.state {
        // A node that has only joined has no host name yet.
        NodeState::Unknown if !node.api.description.hostname.is_empty() => {
            Some(Finding::warning("node", "the node has not connected since the restore", advice))
        }
        NodeState::Ready | NodeState::Unknown if !status.message.is_empty() => {
            let text = format!("the node sent no results, and its status says: {}", status.message);
            Some(Finding::error("node", text, ask_host))
        }
        NodeState::Ready => Some(Finding::error("node", "the node sent no results", ask_host)),
        NodeState::Unknown => {
            Some(Finding::warning("node", "the node has joined and never connected", advice))
        }
        NodeState::Disconnected => Some(Finding::error("node", "the node is disconnected", advice)),
        NodeState::Down => None,
    }
}
