//! Sums up the cluster for the first screen.

use crate::{Inputs, NaturalOrder, Page, nodes::Capacities, services::ServiceRow};
use serde::Serialize;
use swarm_health::{Health, is_updating};
use swarm_types::NodeState;

const UPDATES_MAX: usize = 10;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Overview {
    nodes: Counts,
    managers: Option<Counts>,
    services: Counts,
    tasks: Counts,
    /// Of the ready nodes.
    #[serde(flatten)]
    capacities: Capacities,
    updates: Page<ServiceRow>,
}

#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "PascalCase")]
enum Counts {
    Nodes {
        total: usize,
        ready: usize,
    },
    Managers {
        total: usize,
        reachable: usize,
    },
    /// A service is healthy here unless it is down or degraded.
    Services {
        total: usize,
        healthy: usize,
    },
    Tasks {
        desired: u64,
        running: u64,
    },
}

#[must_use]
pub fn build(inputs: &Inputs<'_>) -> Overview {
    let Inputs { view, tally, managers, .. } = inputs;
    let ready: Vec<_> = view.state.nodes().filter(|node| node.api.status.state == NodeState::Ready).map(|node| &**node).collect();
    let reachable = managers.iter().filter(|manager| manager.is_reachable).count();
    let services = view.services();
    let healthy = tally.services.values().filter(|service| service.health > Health::Degraded).count();
    let desired = services.iter().map(|service| tally.services[&service.id].expected(service)).fold(0, u64::saturating_add);
    let mut updates: Vec<_> = services.iter().filter(|service| is_updating(service)).collect();
    updates.sort_by_key(|&service| NaturalOrder(&service.current.spec.name));
    Overview {
        nodes: Counts::Nodes { total: view.state.node_count(), ready: ready.len() },
        managers: view.principal.rights.cluster.then_some(Counts::Managers { total: managers.len(), reachable }),
        services: Counts::Services { total: services.len(), healthy },
        tasks: Counts::Tasks { desired, running: tally.services.values().map(|service| service.running).sum() },
        capacities: Capacities::sum(inputs, &ready),
        updates: Page {
            total: updates.len(),
            rows: updates.iter().take(UPDATES_MAX).map(|service| ServiceRow::new(inputs, service)).collect(),
        },
    }
}
