//! Sums up the cluster for the first screen.

use crate::{Inputs, NaturalOrder, Page, nodes::Capacities, services::ServiceRow};
use serde::Serialize;
use swarm_types::NodeState;

const UPDATES_MAX: usize = 10;

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Overview {
    nodes: NodeCounts,
    /// `None` for a client that sees only some stacks, like `CPU` and `Memory`.
    managers: Option<ManagerCounts>,
    services: ServiceCounts,
    tasks: TaskCounts,
    /// Of the ready nodes.
    #[serde(flatten)]
    capacities: Capacities,
    /// The first ten services whose update or rollback is running.
    updates: Page<ServiceRow>,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct NodeCounts {
    total: usize,
    ready: usize,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct ManagerCounts {
    total: usize,
    reachable: usize,
}

/// A service is healthy here unless it is down, is degraded, or waits with no ready task.
#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct ServiceCounts {
    total: usize,
    healthy: usize,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct TaskCounts {
    desired: u64,
    running: u64,
}

#[must_use]
pub fn build(inputs: &Inputs<'_>) -> Overview {
    let Inputs { view, tally, managers, .. } = inputs;
    let ready: Vec<_> = view
        .state
        .nodes()
        .filter(|node| node.api.status.state == NodeState::Ready)
        .map(|node| &**node)
        .collect();
    let reachable = managers.iter().filter(|manager| manager.is_reachable).count();

    let services = view.services();
    let healthy = tally.services.values().filter(|service| service.is_healthy()).count();
    let desired = services
        .iter()
        .map(|service| tally.services[&service.id].expected(service))
        .fold(0, u64::saturating_add);

    let mut updates: Vec<_> = services.iter().filter(|service| service.is_updating()).collect();
    updates.sort_by_key(|&service| NaturalOrder(&service.current.spec.name));

    Overview {
        nodes: NodeCounts { total: view.state.node_count(), ready: ready.len() },
        managers: view
            .principal
            .rights
            .cluster
            .then_some(ManagerCounts { total: managers.len(), reachable }),
        services: ServiceCounts { total: services.len(), healthy },
        tasks: TaskCounts {
            desired,
            running: tally.services.values().map(|service| service.running).sum(),
        },
        capacities: Capacities::sum(inputs, &ready),
        updates: Page {
            total: updates.len(),
            rows: updates
                .iter()
                .take(UPDATES_MAX)
                .map(|service| ServiceRow::new(inputs, service))
                .collect(),
        },
    }
}
