//! Decides whether the data path may be encrypted.

use crate::Context;
use swarm_admission::{ApiError, status::ApiResult};
use swarm_nodes::relay::{Diagnose, Selection};
use swarm_protocol::DiagnoseRequest;
use swarm_state::Node;
use swarm_types::{Finding, NodeState, Severity};

/// A closed port fails on every node. The error counts further nodes.
const OBSTACLES_MAX: usize = 10;

/// Lets every node test WireGuard and its paths.
pub(crate) async fn check_nodes(context: &Context) -> ApiResult<()> {
    let diagnoses = context.nodes.ask::<Diagnose>(Selection::All, &DiagnoseRequest::CHECKS).await;

    let describe = |node: &Node| {
        let diagnosis = diagnoses.by_node.get(&node.id());
        let findings = diagnosis.map(|diagnosis| diagnosis.findings.as_slice());
        let obstacle = find_obstacle(node, findings.unwrap_or_default())?;
        let hostname = &node.api.description.hostname;
        Some(format!(
            "{}: {obstacle}",
            if hostname.is_empty() { node.id().to_string() } else { hostname.clone() }
        ))
    };

    // A node that has joined in the meantime counts too.
    let mut obstacles =
        Vec::from_iter(context.store.state().nodes().filter_map(|node| describe(node)));
    obstacles.sort();
    if obstacles.len() > OBSTACLES_MAX {
        let others = obstacles.split_off(OBSTACLES_MAX);
        obstacles.push(format!("and {} more; see `swarm doctor`", others.len()));
    }

    if obstacles.is_empty() { Ok(()) } else { Err(ApiError::EncryptionUnavailable { obstacles }) }
}

fn find_obstacle(node: &Node, findings: &[Finding]) -> Option<String> {
    let of_check =
        |check: &'static str| findings.iter().filter(move |finding| finding.check == check);
    let problem = of_check(Finding::WIREGUARD)
        .chain(of_check(Finding::WIREGUARD_PATH))
        .find(|finding| finding.severity != Severity::Ok);
    let has_both_checks = [Finding::WIREGUARD, Finding::WIREGUARD_PATH]
        .into_iter()
        .all(|check| of_check(check).next().is_some());

    let obstacle = if findings.is_empty() && node.api.status.state != NodeState::Ready {
        "it is not ready. Start it, or remove it with `swarm node rm`"
    } else if !has_both_checks {
        "it could not test its paths. Run `swarm doctor --local` on that host"
    } else if node.tunnel.is_none() {
        "it has no WireGuard key. Read the log of its agent"
    } else {
        return problem.map(|finding| {
            format!("{}. {}", finding.message, finding.advice).replace(char::is_control, " ")
        });
    };
    Some(obstacle.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::{NodeId, Timestamp, TunnelEndpoint};

    #[test]
    fn only_a_node_that_has_passed_both_checks_is_no_obstacle() {
        let [support, path] =
            [Finding::WIREGUARD, Finding::WIREGUARD_PATH].map(|check| Finding::ok(check, ""));
        let closed = Finding::warning(Finding::WIREGUARD_PATH, "closed", "Open it");
        for (state, findings, expected) in [
            (
                NodeState::Ready,
                vec![support.clone(), path.clone(), Finding::error("disk", "", "")],
                None,
            ),
            (NodeState::Ready, vec![support.clone(), path.clone(), closed], Some("closed")),
            (NodeState::Ready, vec![path], Some("it could not test its paths")),
            (NodeState::Ready, vec![support], Some("it could not test its paths")),
            (NodeState::Down, vec![], Some("it is not ready")),
        ] {
            let node = swarm_fixtures::node(
                NodeId::from_random([1; 16]),
                "h1",
                state,
                Timestamp::default(),
            );
            let obstacle = find_obstacle(
                &Node { tunnel: Some(TunnelEndpoint { public_key: [1; 32], port: 1 }), ..node },
                &findings,
            );
            assert_eq!(obstacle.as_deref().and_then(|text| text.split(". ").next()), expected);
        }
    }
}
