//! Creates the engine's bridges with IPv6 on a host that has no other way out. The engine's own
//! bridges have only IPv4.

use crate::executor::{ContainerConfig, ExecutorError, docker::DockerExecutor};
use swarm_dataplane::EgressBridge;
use swarm_engine::models::{Ipam, IpamConfig, Network, NetworkCreateRequest};
use swarm_host::blocking::run_blocking;

/// Marks the bridges that a leave removes. The value is the name of the agent's driver.
const LABEL_EGRESS: &str = "com.docker.swarm.network.egress";

/// Returns the network that replaces the engine's default for this container.
pub(super) async fn ensure_egress(
    executor: &DockerExecutor,
    config: &ContainerConfig,
) -> Result<Option<String>, ExecutorError> {
    let Some(egress) = executor.egress.get().cloned() else { return Ok(None) };
    let Some(bridge) = choose_bridge(config) else { return Ok(None) };

    let failed = |source| ExecutorError::Transient {
        what: "could not prepare IPv6 for the task".into(),
        source: Some(Box::new(source)),
    };
    if !run_blocking(move || egress.prepare_host()).await.map_err(failed)? {
        return Ok(None);
    }

    let _guard = executor.network_lock.lock().await;
    // An existing bridge may have settings of the operator. `swarm doctor` names one that lacks
    // IPv6.
    let present = executor.engine.list_networks().await?;
    let exists = present.iter().any(|network| network.name.as_deref() == Some(bridge.network));
    if !exists {
        let option = |(name, value): (&str, &str)| {
            (format!("com.docker.network.bridge.{name}"), value.to_owned())
        };
        let subnet = IpamConfig { subnet: Some(bridge.subnet.into()), ..IpamConfig::default() };
        let request = NetworkCreateRequest {
            name: bridge.network.into(),
            enable_ipv6: Some(true),
            ipam: Some(Ipam {
                driver: Some("default".into()),
                config: Some(vec![subnet]),
                ..Ipam::default()
            }),
            options: Some([("name", bridge.device), ("enable_icc", "false")].map(option).into()),
            labels: Some([(LABEL_EGRESS.to_owned(), executor.driver.name.clone())].into()),
            ..NetworkCreateRequest::default()
        };

        executor.engine.create_network(&request).await?;
    }

    if bridge == EgressBridge::DEFAULT { Ok(Some(bridge.network.into())) } else { Ok(None) }
}

pub(super) fn select_egress_bridges(
    executor: &DockerExecutor,
    networks: &[Network],
) -> Vec<String> {
    let is_ours = |network: &&Network| {
        network.labels.as_ref().and_then(|labels| labels.get(LABEL_EGRESS))
            == Some(&executor.driver.name)
    };
    networks.iter().filter(is_ours).filter_map(|network| network.id.clone()).collect()
}

fn choose_bridge(config: &ContainerConfig) -> Option<EgressBridge> {
    if !config.attachments.is_empty() {
        return Some(EgressBridge::GATEWAY);
    }

    // The engine would resolve the hostname for the tasks of other stacks.
    let has_untrusted_hostname = config.restriction.is_some() && !config.spec.hostname.is_empty();
    let has_no_network = config.network.is_none() && config.node_local.is_empty();
    if has_no_network && !has_untrusted_hostname { Some(EgressBridge::DEFAULT) } else { None }
}
