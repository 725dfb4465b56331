//! Finds the cluster networks that overlap a network of the host.

use swarm_host::identity::{address::is_local, interfaces::interfaces};
use swarm_network::host_network::observe_host_subnets;
use swarm_protocol::NetworkView;
use swarm_types::{Finding, validate::overlap};

pub(super) const CHECK: &str = "subnets";

pub(super) async fn check_subnets(view: &NetworkView) -> Vec<Finding> {
    match find_overlaps(view).await {
        Ok(findings) if findings.is_empty() => {
            vec![Finding::ok(CHECK, "no cluster network overlaps a route of this host")]
        }
        Ok(findings) => findings,
        Err(reason) => vec![Finding::warning(CHECK, reason, "Run the check again")],
    }
}

async fn find_overlaps(view: &NetworkView) -> Result<Vec<Finding>, String> {
    let routed = observe_host_subnets().await?;
    let mut findings = Vec::new();
    for network in view.tables.values().map(|table| &table.network) {
        for subnet in network.subnets.iter().map(|subnet| subnet.subnet) {
            let Some(route) = routed.iter().find(|route| overlap(route, &subnet)) else { continue };
            let name = &network.name;
            findings.push(Finding::warning(
                CHECK,
                format!(
                    "network {name} overlaps the route of this host to {route}, so its tasks reach \
                     no machine in {subnet}"
                ),
                "If they need one, remove the network and create it again with another --subnet",
            ));
        }
    }

    let interfaces = interfaces().map_err(|error| error.to_string())?;
    for table in view.tables.values().filter(|table| table.network.ingress) {
        findings.extend(table.endpoints.values().filter_map(|endpoint| {
            let address =
                endpoint.addresses.iter().find(|address| is_local(**address, &interfaces))?;
            let name = &table.services.get(&endpoint.service?)?.name;
            let message = format!(
                "a task of service {name} has the address {address} of this host, which forwards \
                 none of its packets"
            );
            let advice = format!("Run `swarm service update --force {name}`");
            Some(Finding::warning(CHECK, message, advice))
        }));
    }

    Ok(findings)
}
