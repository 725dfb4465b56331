//! Checks this node's certificate, its session, and the TCP port of each manager.

use super::host::check_clock;
use futures_util::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, SystemTime},
};
use swarm_host::session::SessionState;
use swarm_pki::{LiveIdentity, NodeIdentity, Role, RootBundle};
use swarm_protocol::{calls, history::MANAGER_COPY_ADVICE};
use swarm_rpc::{ConnectOptions, Connection, RpcError};
use swarm_types::{Finding, NodeId, RemoteManager, Severity, hosts::COPY_ADVICE};
use tokio::{sync::watch, time::timeout};

/// The same as for opening a session.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub struct ManagerChecks {
    pub identity: Arc<LiveIdentity>,
    pub roots: watch::Receiver<RootBundle>,
    pub managers: watch::Receiver<Vec<RemoteManager>>,
    pub session: watch::Receiver<SessionState>,
    /// The addresses of the copies of managers that this node refuses.
    pub manager_copies_rx: watch::Receiver<Vec<String>>,
}

impl ManagerChecks {
    /// Returns the host names of those `nodes` that have a session.
    pub(super) async fn connected_nodes(
        &self,
        nodes: BTreeSet<NodeId>,
    ) -> Result<BTreeMap<NodeId, String>, String> {
        let addr = self.session.borrow().manager.clone().ok_or("this node has no session")?;
        let call =
            async { self.connect(&addr).await?.call::<calls::SelectConnectedNodes>(&nodes).await };
        let response = timeout(REQUEST_TIMEOUT, call).await;
        response.unwrap_or(Err(RpcError::Timeout { addr })).map_err(|error| error.to_string())
    }

    pub(super) fn check_session(&self) -> Vec<Finding> {
        let state = self.session.borrow().clone();
        let session = match (state.copy_refusal, state.manager) {
            (Some(reason), _) => Finding::error("identity", reason, COPY_ADVICE),
            (None, Some(addr)) => {
                Finding::ok("session", format!("the agent has a session with {addr}"))
            }
            (None, None) => Finding::error(
                "session",
                format!("the agent has no session: {}", state.error).trim_end_matches(": "),
                "Fix the other findings first. If the managers moved, run `swarm reconnect \
                 MANAGER`. If this host has returned to a snapshot from before a \
                 `swarm ca --rotate`, run `swarm leave` and join again",
            ),
        };

        vec![
            session,
            check_clock(state.clock_fault),
            check_certificate(self.identity.current().identity(), SystemTime::now()),
        ]
    }

    pub(super) fn check_manager_copies(&self) -> Vec<Finding> {
        self.manager_copies_rx.borrow().iter().map(|addr| describe_manager_copy(addr)).collect()
    }

    /// Opens new connections, because an established session survives a new firewall rule.
    pub(super) async fn check_ports(&self, own: NodeId) -> Vec<Finding> {
        let is_worker = self.identity.current().identity().role == Role::Worker;
        // A manager behind a NAT has two entries, and the first is the address that this node uses.
        let addrs: BTreeMap<_, _> = self
            .managers
            .borrow()
            .iter()
            .rev()
            .map(|manager| (manager.node_id, manager.addr.clone()))
            .collect();

        let mut findings = join_all(
            addrs.iter().filter(|(id, _)| **id != own).map(|(_, addr)| self.check_port(addr)),
        )
        .await;

        // One reachable manager is enough for a worker.
        if is_worker && findings.iter().any(|finding| finding.severity == Severity::Ok) {
            for finding in &mut findings {
                finding.severity = finding.severity.min(Severity::Warning);
            }
        }
        findings
    }

    async fn check_port(&self, addr: &str) -> Finding {
        const CHECK: &str = Finding::MANAGER_PATH;
        const TLS_ADVICE: &str =
            "Check the clocks, the MTU, and that this address belongs to a manager of this swarm";

        let connected = timeout(REQUEST_TIMEOUT, self.connect(addr)).await;
        let connected =
            connected.unwrap_or_else(|_| Err(RpcError::Timeout { addr: addr.to_owned() }));
        let Err(error) = connected else {
            return Finding::ok(CHECK, format!("the manager at {addr} accepts connections"));
        };

        let advice = match error {
            // The fault lies with this host, whichever manager it asks.
            RpcError::Clock(_) => return Finding::error(CHECK, error.to_string(), TLS_ADVICE),
            RpcError::Tls { .. } => TLS_ADVICE.to_owned(),
            _ => {
                let port = addr.rsplit(':').next().unwrap_or(addr);
                format!("Start that manager, or open TCP {port} to it")
            }
        };
        Finding {
            manager_addr: addr.to_owned(),
            ..Finding::error(CHECK, error.to_string(), advice)
        }
    }

    async fn connect(&self, addr: &str) -> Result<Connection, RpcError> {
        let config =
            swarm_pki::client_config(Arc::clone(&self.identity), &self.roots.borrow().clone());
        Connection::open(
            addr,
            config.into(),
            swarm_pki::manager_server_name(),
            ConnectOptions::AGENT,
        )
        .await
    }
}

fn describe_manager_copy(addr: &str) -> Finding {
    Finding::error(
        "epoch",
        format!("the manager at {addr} is a copy or an old snapshot, and this node refuses it"),
        MANAGER_COPY_ADVICE,
    )
}

fn check_certificate(identity: &NodeIdentity, now: SystemTime) -> Finding {
    let Ok(left) = identity.not_after.duration_since(now) else {
        return Finding::error(
            "certificate",
            "the node's certificate has expired",
            "If the clock is right, run `swarm ca --renew-expired` on a manager",
        );
    };

    if now < identity.not_before {
        let advice = "Set the clock. If it is right, run `swarm ca --renew-expired` on each \
            manager, and then `swarm ca --rotate`";
        return Finding::warning(
            "certificate",
            "the node's certificate begins in the future",
            advice,
        );
    }

    let message = format!("the node's certificate has {} days left", left.as_secs() / 86_400);
    if now > identity.renew_at(1.0) {
        return Finding::warning(
            "certificate",
            message,
            "Read in the log of swarm-agent why the renewal fails",
        );
    }
    Finding::ok("certificate", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_a_warning_once_its_renewal_is_overdue() {
        let day = |day: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(day * 86_400);
        let identity = NodeIdentity {
            node_id: String::new(),
            role: Role::Worker,
            cluster_id: String::new(),
            not_before: day(0),
            not_after: day(90),
            issuer: Vec::new(),
            issued_from: None,
        };
        assert_eq!(
            [70, 75, 91].map(|now| check_certificate(&identity, day(now)).severity),
            [Severity::Ok, Severity::Warning, Severity::Error]
        );
        assert_eq!(
            check_certificate(&identity, day(75)).message,
            "the node's certificate has 15 days left"
        );
    }
}
