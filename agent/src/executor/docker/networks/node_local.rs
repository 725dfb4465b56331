//! Supports node-local networks: cluster networks with a driver of the engine, such as macvlan,
//! ipvlan or bridge.
//!
//! The engine rejects labels and options next to `ConfigFrom`, and the agent needs both to
//! recognize its networks. The agent therefore copies the settings of the config-only network
//! itself.

use crate::{
    executor::ExecutorError,
    network::{LABEL_NODE_LOCAL, OPTION_ADDRESS},
};
use std::{collections::HashMap, net::IpAddr, path::PathBuf};
use swarm_engine::models::{
    ContainerInspectResponse, EndpointSettings, Ipam, IpamConfig, Network as EngineNetwork,
    NetworkCreateRequest,
};
use swarm_types::Network;

/// Holds the driver name of the agent that created the network, because several agents can share an
/// engine.
pub(crate) const LABEL_OWNER: &str = "com.docker.swarm.network.owner";

/// Returns the driver's settings for a new engine network. `present` lists the engine's networks.
pub(crate) fn create_request(
    network: &Network,
    owner: &str,
    present: &[EngineNetwork],
) -> Result<NetworkCreateRequest, ExecutorError> {
    let mut network = network.clone();
    let ipam = match network.config_from.network.as_str() {
        "" => Some(engine_ipam(&network.ipam)),
        name => {
            let config = present.iter().find(|config| {
                config.config_only == Some(true) && config.name.as_deref() == Some(name)
            });
            let config = config.ok_or_else(|| {
                ExecutorError::Rejected(format!("configuration network {name:?} does not exist"))
            })?;

            network.options.extend(config.options.clone().unwrap_or_default());
            network.labels.extend(config.labels.clone().unwrap_or_default());
            network.enable_ipv6 = config.enable_ipv6.unwrap_or_default();
            config.ipam.clone()
        }
    };

    let description = serde_json::to_string(&network).expect("a network is plain JSON");
    Ok(NetworkCreateRequest {
        driver: Some(network.driver),
        // Otherwise a plugin of global scope would give each host a network of its own, with the
        // same addresses.
        scope: Some("local".to_owned()),
        ipam,
        enable_ipv6: Some(network.enable_ipv6),
        options: Some(network.options.into_iter().collect()),
        labels: Some(HashMap::from([
            (LABEL_OWNER.to_owned(), owner.to_owned()),
            (LABEL_NODE_LOCAL.to_owned(), description),
        ])),
        ..NetworkCreateRequest::default()
    })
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
        Ok(Err(error)) => crate::chain(&error),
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
