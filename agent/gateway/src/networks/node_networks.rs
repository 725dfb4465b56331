//! Describes cluster networks from the tables that this node has received. Does no I/O.

use crate::http::filters::{Filters, has_all};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};
use swarm_protocol::{NetworkTable, NetworkView};
use swarm_types::{
    ApiVersion, Network, PortConfig,
    network_inspection::{AddressUsage, NetworkInspection, NetworkTaskInfo, PeerInfo, ServiceInfo},
};

/// Docker's peer names have the length of a short id.
const PEER_NAME_CHARACTERS: usize = 12;

/// Applies the filters of `GET /networks`, which the engine has validated. Every network of a node
/// is in use, so none is dangling.
pub(super) fn list<'a>(
    view: &'a NetworkView,
    node_local: impl Iterator<Item = &'a Network>,
    filters: &Filters,
) -> Vec<&'a Network> {
    let is_match = |network: &&Network| {
        filters.matches_exactly("driver", &network.driver)
            && filters.matches_exactly("scope", &network.scope)
            && filters.matches_regex("id", &network.id)
            && filters.matches_regex("name", &network.name)
            && filters.matches_exactly("type", "custom")
            && (filters.matches_exactly("dangling", "0")
                || filters.matches_exactly("dangling", "false"))
            && has_all(&json!(network.labels), &filters.words("label"))
    };

    view.tables
        .values()
        .filter_map(|table| table.network.api.as_deref())
        .chain(node_local)
        .filter(is_match)
        .collect()
}

/// Returns what a manager would respond, except that the addresses of tasks without a node do not
/// count.
pub(super) fn inspect(table: &NetworkTable, version: ApiVersion) -> Option<NetworkInspection> {
    let of_tasks = table.endpoints.values().flat_map(|endpoint| &endpoint.addresses);
    let held: Vec<IpAddr> = of_tasks
        .chain(table.services.values().flat_map(|service| &service.vips))
        .copied()
        .collect();
    let status = if version >= AddressUsage::SINCE {
        Some(AddressUsage::count(&table.network.subnets, &held))
    } else {
        None
    };

    Some(NetworkInspection {
        network: *table.network.api.clone()?,
        status,
        ..NetworkInspection::default()
    })
}

pub(super) fn peers(view: &NetworkView, table: &NetworkTable) -> Vec<PeerInfo> {
    let attached: BTreeSet<_> = table.endpoints.values().map(|endpoint| endpoint.node).collect();
    let peers =
        view.nodes.values().filter(|peer| table.network.ingress || attached.contains(&peer.node));
    peers
        .map(|peer| PeerInfo {
            name: peer.node.as_str()[..PEER_NAME_CHARACTERS].to_owned(),
            ip: peer.vtep,
        })
        .collect()
}

/// Like Docker, lists only the tasks that receive traffic, and only the services that have such a
/// task.
pub(super) fn services(view: &NetworkView, table: &NetworkTable) -> BTreeMap<String, ServiceInfo> {
    let first = |addresses: &[IpAddr]| addresses.first().map(IpAddr::to_string).unwrap_or_default();
    let describe = |port: &PortConfig| {
        format!("Target: {}, Publish: {}", port.target_port, port.published_port)
    };

    let mut services = BTreeMap::<String, ServiceInfo>::new();
    for endpoint in table.endpoints.values().filter(|endpoint| endpoint.is_listed()) {
        let name =
            if endpoint.service.is_some() { endpoint.service_name.clone() } else { String::new() };
        let entry = services.entry(name).or_insert_with(|| {
            match endpoint.service.and_then(|id| table.services.get(&id)) {
                Some(service) => ServiceInfo {
                    vip: first(&service.vips),
                    ports: service.ports.iter().map(describe).collect(),
                    ..ServiceInfo::default()
                },
                None => ServiceInfo::default(),
            }
        });

        entry.tasks.push(NetworkTaskInfo {
            name: endpoint.name.clone(),
            endpoint_id: endpoint.task.to_string(),
            endpoint_ip: first(&endpoint.addresses),
            info: view
                .nodes
                .get(&endpoint.node)
                .map(|node| ("Host IP".to_owned(), node.vtep.to_string()))
                .into_iter()
                .collect(),
        });
    }
    services
}
