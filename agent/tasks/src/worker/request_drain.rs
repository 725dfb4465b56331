//! Delays the stop signal of a task until it is out of service, and the proxies have closed their
//! connections to it.
//!
//! A proxy keeps no idle connection to a task that is out of service, so each connection carries a
//! request or a stream.

use crate::executor::Executor;
use std::time::Duration;
use swarm_network::NetworkConfig;
use swarm_protocol::{MemberStanding, NetworkView, proxy::Readiness};
use swarm_types::{ServiceId, TaskId};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

/// Each poll lists all connections of the task's network on this node.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Bounds the wait while no other task serves. The proxies hold new requests meanwhile, and their
/// limit allows for this time.
const LAST_TASK_WAIT_MAX: Duration = Duration::from_secs(10);
/// The managers wait as long for the nodes before a stop of their own.
const WITHDRAWAL_WAIT_MAX: Duration = Duration::from_secs(3);

/// Precedes a stop that this agent has decided and reported. Waits until the managers have taken the
/// task out of this node's tables, which all nodes receive together. Cancel-safe.
pub(super) async fn wait_for_withdrawal(
    network_config_rx: &watch::Receiver<NetworkConfig>,
    task: TaskId,
    since: Instant,
) {
    let mut network_config_rx = network_config_rx.clone();
    let withdrawal = network_config_rx.wait_for(|config| !is_listed(config, task));

    if timeout_at(since + WITHDRAWAL_WAIT_MAX, withdrawal).await.is_err() {
        tracing::warn!(%task, "the task stops before a manager has taken it out of service");
    }
}

fn is_listed(config: &NetworkConfig, task: TaskId) -> bool {
    let Some(member) = config.member() else { return false };

    let mut endpoints = member.view.tables.values().filter_map(|table| table.endpoints.get(&task));
    endpoints.any(|endpoint| endpoint.is_listed())
}

/// Waits until `grace` after `since` at most. Returns at once for a task without a route.
/// Cancel-safe.
///
/// A sidecar may serve the requests of its `primary`, and waits for them if that task is out of
/// service.
pub(super) async fn wait_for_requests(
    executor: &dyn Executor,
    network_config_rx: &watch::Receiver<NetworkConfig>,
    task: TaskId,
    primary: Option<TaskId>,
    since: Instant,
    grace: Duration,
) {
    loop {
        let Some(view) = network_config_rx.borrow().member().map(|member| member.view.clone())
        else {
            return;
        };
        let Some(routed) = view.proxy.tasks.get(&primary.unwrap_or(task)) else { return };
        if primary.is_some() && routed.readiness == Readiness::InService {
            return;
        }
        // The primary of a service gets new requests until it has handed over or exited.
        if routed.lifecycle.member == Some(MemberStanding::Primary) {
            return;
        }

        match executor.count_proxy_connections(routed).await {
            Ok(0) => return,
            Ok(connections) if is_overdue(&view, routed.service, since.elapsed(), grace) => {
                return tracing::info!(
                    %task,
                    connections,
                    "the task gets its stop signal while requests or streams are open"
                );
            }
            Ok(_) => sleep(POLL_INTERVAL).await,
            Err(error) => {
                return tracing::warn!(
                    %task,
                    error = swarm_types::error_chain::chain(&error),
                    "the task stops without a wait for its requests"
                );
            }
        }
    }
}

fn is_overdue(view: &NetworkView, service: ServiceId, waited: Duration, grace: Duration) -> bool {
    if waited >= grace {
        return true;
    }
    if waited < LAST_TASK_WAIT_MAX {
        return false;
    }

    let mut endpoints = view.tables.values().flat_map(|table| table.endpoints.values());
    !endpoints.any(|endpoint| endpoint.in_service && endpoint.service == Some(service))
}
