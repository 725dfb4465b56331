//! Supports node-local networks: cluster networks with a driver of the engine, such as macvlan,
//! ipvlan or bridge.
//!
//! Only the engine can apply a config-only network, because its API does not show the subnets of
//! one. It rejects labels and options next to `ConfigFrom`, so such a network has a
//! [`BackingName`](swarm_host::backing_name::BackingName) instead.

use std::{collections::HashMap, net::IpAddr, path::PathBuf};
use swarm_engine::models::{
    ConfigReference, ContainerInspectResponse, EndpointSettings, Ipam, IpamConfig,
    NetworkCreateRequest,
};
use swarm_network::{LABEL_NODE_LOCAL, OPTION_ADDRESS};
use swarm_types::Network;

/// Holds the driver name of the agent that created the network, because several agents can share an
/// engine.
pub(crate) const LABEL_OWNER: &str = "com.docker.swarm.network.owner";

/// Returns the driver's settings for a new engine network.
pub(crate) fn create_request(network: &Network, owner: &str) -> NetworkCreateRequest {
    let common = NetworkCreateRequest {
        driver: Some(network.driver.clone()),
        // Otherwise a plugin of global scope would give each host a network of its own, with the
        // same addresses.
        scope: Some("local".to_owned()),
        ..NetworkCreateRequest::default()
    };

    if has_config_source(network) {
        let source = ConfigReference { network: Some(network.config_from.network.clone()) };
        return NetworkCreateRequest {
            config_from: Some(source),
            attachable: Some(network.attachable),
            ..common
        };
    }

    let description = serde_json::to_string(network).expect("a network is plain JSON");
    NetworkCreateRequest {
        ipam: Some(engine_ipam(&network.ipam)),
        enable_ipv6: Some(network.enable_ipv6),
        options: Some(network.options.clone().into_iter().collect()),
        labels: Some(HashMap::from([
            (LABEL_OWNER.to_owned(), owner.to_owned()),
            (LABEL_NODE_LOCAL.to_owned(), description),
        ])),
        ..common
    }
}

pub(super) fn has_config_source(network: &Network) -> bool {
    !network.config_from.network.is_empty()
}

fn engine_ipam(ipam: &swarm_types::Ipam) -> Ipam {
    let text = |text: &str| if text.is_empty() { None } else { Some(text.to_owned()) };
    let config = ipam.config.iter().map(|config| IpamConfig {
        subnet: text(&config.subnet),
        ip_range: text(&config.ip_range),
        gateway: text(&config.gateway),
        auxiliary_addresses: Some(config.auxiliary_addresses.clone().into_iter().collect()),
    });

    Ipam {
        driver: text(&ipam.driver),
        config: Some(config.collect()),
        options: ipam.options.clone().map(HashMap::from_iter),
    }
}

/// Makes a running task reply through the ingress network, although a network of the engine also
/// has a route to the client.
///
/// The worker inspects each container before it reports the task as running. A failure is only
/// logged: the container may have exited.
pub(crate) async fn ensure_mesh_replies(inspected: &ContainerInspectResponse) {
    let Some((namespace, routes)) = mesh_reply_routes(inspected) else { return };

    let routing = tokio::task::spawn_blocking(move || {
        swarm_dataplane::ensure_reply_routes(&namespace, &routes)
    });
    let error = match routing.await {
        Ok(Ok(())) => return,
        Ok(Err(error)) => swarm_types::error_chain::chain(&error),
        Err(panic) => panic.to_string(),
    };

    tracing::warn!(
        container = inspected.name,
        error,
        "could not route the replies of a task through the ingress network"
    );
}

/// Returns the container's network namespace, and each ingress address with its gateway. No other
/// overlay network reports a gateway.
fn mesh_reply_routes(
    inspected: &ContainerInspectResponse,
) -> Option<(PathBuf, Vec<(IpAddr, IpAddr)>)> {
    let settings = inspected.network_settings.as_ref()?;
    let is_overlay = |endpoint: &&EndpointSettings| {
        endpoint.driver_opts.as_ref().is_some_and(|options| options.contains_key(OPTION_ADDRESS))
    };
    let (overlays, others): (Vec<_>, Vec<_>) =
        settings.networks.as_ref()?.values().partition(is_overlay);

    let pairs = overlays
        .iter()
        .flat_map(|e| [(&e.ip_address, &e.gateway), (&e.global_ipv6_address, &e.ipv6_gateway)]);
    let routes: Vec<_> = pairs
        .filter_map(|(address, gateway)| {
            Some((address.as_ref()?.parse().ok()?, gateway.as_ref()?.parse().ok()?))
        })
        .collect();
    if others.is_empty() || routes.is_empty() {
        return None;
    }

    let namespace = PathBuf::from(settings.sandbox_key.as_ref()?);
    Some((namespace, routes))
}

#[cfg(test)]
mod tests {
    use crate::executor::docker::DockerExecutor;
    use crate::executor::docker::networks::DesiredNetwork;
    use serde_json::{Value, json};
    use swarm_agent_peers::stub_dockerd;
    use swarm_engine::models::Network as EngineNetwork;
    use swarm_types::{Network, NetworkId};
    use tokio::sync::watch;

    const NETWORKS: &str = include_str!("../../../../../tests/engine-29.10.2/networks.json");

    #[tokio::test]
    async fn the_engine_applies_a_config_only_network_once_for_each_cluster_network() {
        let (created_tx, created_rx) = watch::channel(Vec::<Value>::new());
        let (dir, address) = stub_dockerd::engine(move |request| {
            let (head, body) = request.split_once("\r\n\r\n").unwrap();
            let response = if head.starts_with("POST") {
                created_tx.send_modify(|all| all.push(serde_json::from_str(body).unwrap()));
                r#"{"Id":"new"}"#
            } else if head.contains("/networks") {
                NETWORKS
            } else {
                r#"{"ApiVersion":"1.57"}"#
            };
            (200, response.to_owned())
        });
        let executor = DockerExecutor::connect(&address, "sw01abcd", dir.path()).unwrap();
        let present: Vec<EngineNetwork> = serde_json::from_str(NETWORKS).unwrap();
        let network = json!({"Driver": "macvlan", "ConfigFrom": {"Network": "settings"}});
        let network: Network = serde_json::from_value(network).unwrap();

        for (name, id) in
            [("lan", "0123456789abcdefghijklmno"), ("dmz", "1123456789abcdefghijklmno")]
        {
            let id = NetworkId::parse(id).unwrap();
            let node_local = Some(&network);
            let desired = DesiredNetwork { id, name, internal: false, node_local, stack: None };

            let engine_name = executor.ensure_one(desired, &present).await.unwrap();

            assert_eq!(engine_name, format!("{name}.sw01abcd.{id}"));
        }

        // The engine already has `lan`.
        let request = json!({
            "Name": "dmz.sw01abcd.1123456789abcdefghijklmno",
            "Driver": "macvlan",
            "Scope": "local",
            "Internal": false,
            "Attachable": false,
            "ConfigFrom": {"Network": "settings"},
        });
        assert_eq!(*created_rx.borrow(), [request]);
    }
}
