//! Decides which swarm gets the new connections to the ports of the routing mesh.
//!
//! With [`PortHandover::Override`], a port follows our tasks and falls back to Docker. An exclusive
//! service therefore always has it.

use super::orchestrator::Orchestrator;
use serde_json::Value;
use swarm_adopt::transfer::{Concurrency, ServiceRecord, Side};
use swarm_client::paths;
use swarm_console::error::CliResult;
use swarm_console::wait::{REQUEST_TIMEOUT, poll};
use swarm_types::{NodeDiagnosis, PortHandover};

/// Precedes the creation of our services.
pub(super) async fn prepare_ports(
    swarm: Orchestrator<'_>,
    services: &[ServiceRecord],
) -> CliResult {
    let edit = |spec: &mut Value| {
        for service in services.iter().filter(|service| service.has_ingress_ports) {
            let overlaps = service.concurrency == Concurrency::Overlapping;
            let handover = if overlaps { PortHandover::Standby } else { PortHandover::Override };
            set_handover(spec, &service.name, handover);
        }
    };
    swarm.update("/swarm", edit).await
}

/// Returns when all nodes send new connections to `target`. Docker gets a port only once it runs
/// the service.
pub(super) async fn pass_ports(target: Orchestrator<'_>, services: &[ServiceRecord]) -> CliResult {
    let swarm = Orchestrator::new(target.hosts, Side::Swarm);
    let mut names = Vec::new();
    let overlapping = services.iter().filter(|service| {
        service.has_ingress_ports && service.concurrency == Concurrency::Overlapping
    });
    for ServiceRecord { name, .. } in overlapping {
        if target.side == Side::Swarm || target.count_running(name).await? > 0 {
            names.push(name);
        }
    }
    if names.is_empty() {
        return Ok(());
    }

    let handover =
        if target.side == Side::Swarm { PortHandover::Override } else { PortHandover::Standby };
    swarm
        .update("/swarm", |spec| names.iter().for_each(|name| set_handover(spec, name, handover)))
        .await?;

    let networks: Vec<Value> = swarm.get("/networks").await?;
    let ingress = networks.iter().find(|network| network["Ingress"] == true);
    let Some(ingress) = ingress.and_then(|network| network["Id"].as_str()) else { return Ok(()) };

    poll(REQUEST_TIMEOUT, async || {
        let path = format!("{}?network={ingress}", paths::DIAGNOSE_NETWORKS);
        for node in swarm.get::<Vec<NodeDiagnosis>>(&path).await? {
            // A node without a handover has no rule for the port, unless it did not respond.
            let applied = |name: &str| {
                node.port_handovers.get(name).copied().unwrap_or(PortHandover::Standby)
            };
            if let Some(name) =
                names.iter().find(|name| applied(name) != handover || !node.error.is_empty())
            {
                return Err(format!(
                    "{} has not passed the ports of service {name}. {}",
                    node.hostname, node.error
                )
                .trim_end()
                .into());
            }
        }
        Ok(())
    })
    .await
}

fn set_handover(cluster_spec: &mut Value, service: &str, handover: PortHandover) {
    cluster_spec["Labels"][PortHandover::label(service)] = handover.to_string().into();
}
