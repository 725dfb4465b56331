//! Serves `GET /swarm/doctor`. The parameter `scope` is `cluster` (the default), `local`, or
//! `setup` after an init or a join.
//!
//! The request needs neither the engine nor a leader. Without a leader, and on a worker, it covers
//! this host only.

use super::HostApi;
use crate::http::{
    reply::{self, Body},
    status::{self, ApiError},
    target::{Target, query_pairs},
};
use bytes::Bytes;
use http::{Method, Response, StatusCode};
use std::time::Duration;
use swarm_host::membership::{ManagerView, NodeView};
use swarm_protocol::{Caller, ManagerStatus};
use swarm_types::{Finding, LocalNodeState, Severity};
use tokio::time::timeout;

/// Longer than the manager's own timeout, whose error says more.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(25);
const QUORUM_ADVICE: &str =
    "Start more than half of the managers. If they are lost, run `swarm init --force-new-cluster`";
const RUNNING_QUORUM_ADVICE: &str =
    "Most managers run, so check the network between them and their disks, and read their logs";

impl HostApi {
    pub(crate) async fn doctor(
        &self,
        query: &str,
        caller: &Caller,
    ) -> Result<Response<Body>, ApiError> {
        let doctor = self.doctor.as_ref().ok_or_else(status::page_not_found)?;
        let view = self.membership.view();
        let on_this_node = |findings: Vec<Finding>| -> Vec<_> {
            findings
                .into_iter()
                .map(|finding| finding.on_node(view.node_id, doctor.hostname()))
                .collect()
        };

        let scope = query_pairs(query)
            .into_iter()
            .find(|(name, _)| name == "scope")
            .map(|(_, scope)| scope);
        let covers_cluster = match scope.as_deref() {
            None | Some("cluster") => true,
            Some("local") => false,
            Some("setup") => {
                return Ok(reply::json(StatusCode::OK, &on_this_node(doctor.check_setup().await)));
            }
            Some(other) => {
                return Err(ApiError::new(
                    StatusCode::BAD_REQUEST,
                    format!("invalid scope {other:?}: use cluster, local or setup"),
                ));
            }
        };

        let manager = match view.manager {
            ManagerView::None | ManagerView::Locked => None,
            ManagerView::NotReady | ManagerView::Ready => self.membership.manager_status().await,
        };
        let of_cluster = match &manager {
            Some(ManagerStatus { has_leader: false, clock_fault: Some(_), .. }) => {
                Ok(vec![Finding::error(
                    "quorum",
                    "the swarm has no leader",
                    "Fix the findings about the clock and the certificate first",
                )])
            }
            Some(manager) if !manager.has_leader => Err("the swarm has no leader".to_owned()),
            Some(_) if covers_cluster => self
                .fetch_cluster_findings(caller)
                .await
                .map_err(|reason| format!("the leader did not check the cluster: {reason}")),
            _ => Ok(Vec::new()),
        };
        let (mut findings, quorum_fault) = match of_cluster {
            Ok(findings) => (findings, None),
            Err(fault) => (Vec::new(), Some(fault)),
        };

        // The leader has this host's results only if the agent has a session.
        let covers_this_host = findings
            .iter()
            .any(|finding| finding.node_id == view.node_id && finding.check == "engine");
        if !covers_this_host {
            findings.extend(on_this_node(doctor.check_node().await));
        }

        if let Some(fault) = quorum_fault {
            let advice = choose_quorum_advice(&findings);
            findings.insert(0, Finding::error("quorum", fault, advice));
        }
        findings.extend(on_this_node(check_membership(&view, manager.unwrap_or_default())));
        Ok(reply::json(StatusCode::OK, &findings))
    }

    async fn fetch_cluster_findings(&self, caller: &Caller) -> Result<Vec<Finding>, String> {
        let target = Target::unversioned("/swarm/doctor");
        let response = timeout(
            CLUSTER_TIMEOUT,
            self.manager.fetch(Method::GET, &target, caller, Bytes::new()),
        )
        .await;
        let response =
            response.ok().flatten().ok_or("the manager of this node does not respond")?;
        if !response.status.is_success() {
            return Err(response.error_message());
        }

        serde_json::from_slice(&response.body).map_err(|error| error.to_string())
    }
}

/// `--force-new-cluster` can lose writes, so it is no advice while this manager reaches a majority.
fn choose_quorum_advice(findings: &[Finding]) -> &'static str {
    let paths = findings.iter().filter(|finding| finding.check == "manager-path");
    let reached = paths.clone().filter(|finding| finding.severity == Severity::Ok).count();
    if reached > 0 && 2 * reached >= paths.count() { RUNNING_QUORUM_ADVICE } else { QUORUM_ADVICE }
}

fn check_membership(view: &NodeView, manager: ManagerStatus) -> Vec<Finding> {
    const READ_LOG: &str = "Read the log of swarm-agent";
    let state = match view.state {
        LocalNodeState::Inactive => Finding::ok("node", "this host is in no swarm"),
        LocalNodeState::Locked => {
            Finding::error("node", "the manager is locked", "Run `swarm unlock`")
        }
        _ if view.is_expired => Finding::error(
            "node",
            "the certificate has expired",
            "Run `swarm ca --renew-expired` on a manager",
        ),
        _ if !view.error.is_empty() => Finding::error("node", &view.error, READ_LOG),
        _ if view.manager == ManagerView::NotReady => {
            Finding::error("node", "the manager is not ready", READ_LOG)
        }
        LocalNodeState::Active => Finding::ok("node", "the node is active"),
        other => Finding::error("node", format!("the state of the node is {other}"), READ_LOG),
    };

    let clock =
        manager.clock_fault.map(|fault| Finding::error("clock", fault, "Enable NTP on all hosts"));
    std::iter::once(state).chain(clock).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forced_cluster_is_advised_only_without_a_reachable_majority() {
        for (reached, unreached, advice) in
            [(1, 1, RUNNING_QUORUM_ADVICE), (0, 2, QUORUM_ADVICE), (1, 2, QUORUM_ADVICE)]
        {
            let mut findings = vec![Finding::ok("manager-path", ""); reached];
            findings.extend(vec![Finding::error("manager-path", "", ""); unreached]);
            assert_eq!(choose_quorum_advice(&findings), advice);
        }
    }
}
