//! Starts a restricted container only where the host's packet filter covers it.

use super::grant_hint::grant_hint;
use crate::executor::{ContainerConfig, ContainerId, ExecutorError};
use swarm_engine::Engine;
use swarm_network::{OPTION_ADDRESS, StartPermit, TaskIsolation};
use swarm_protocol::restriction::Restriction;
use swarm_types::{NetworkId, TaskId, access::GrantKind};

pub(crate) const HOST_NETWORK: &str = "host";

/// Rejects the networks whose packets or names the agent does not control.
pub(crate) fn check_networks(
    config: &ContainerConfig,
    Restriction { stack, grants, .. }: &Restriction,
) -> Result<(), ExecutorError> {
    let node_local = || {
        config
            .node_local
            .iter()
            .filter_map(|attachment| Some((attachment.network, attachment.node_local.as_deref()?)))
    };

    let unfiltered = node_local()
        .find(|(_, network)| network.driver != "bridge")
        .map(|(_, network)| network.name.as_str());
    let host_network = config.network.as_deref().filter(|name| *name == HOST_NETWORK);
    if let Some(name) = unfiltered.or(host_network)
        && !grants.has(GrantKind::HostAccess, "")
    {
        let hint = grant_hint(stack, GrantKind::HostAccess, "");
        return Err(ExecutorError::Rejected(format!(
            "network {name} cannot be isolated from the hosts; {hint}"
        )));
    }

    match node_local().find(|(id, _)| hostname_scope(config, *id).is_some()) {
        Some((_, network)) => Err(ExecutorError::Rejected(format!(
            "a restricted stack cannot set a hostname on the node-local network {}, which is not \
             its own",
            network.name
        ))),
        None => Ok(()),
    }
}

/// Returns the task's stack if other stacks on the network must not learn the hostname from the
/// engine. The engine resolves a hostname for all containers of one engine network, before it asks
/// the agent.
pub(crate) fn hostname_scope(config: &ContainerConfig, network: NetworkId) -> Option<&str> {
    if config.spec.hostname.is_empty() {
        return None;
    }

    let restriction = config.restriction.as_ref()?;
    restriction.foreign_networks.contains(&network).then_some(&restriction.stack)
}

/// Returns `None` for an executor without cluster networks.
pub(in crate::executor::docker) async fn permit_start(
    engine: &Engine,
    isolation: Option<&TaskIsolation>,
    task: TaskId,
    id: &ContainerId,
) -> Result<Option<StartPermit>, ExecutorError> {
    let Some(isolation) = isolation else { return Ok(None) };

    let mut joins_any_bridge = true;
    if isolation.restriction(task)?.is_some() {
        let inspected = engine.inspect_container(id.as_str()).optional().await?;
        let mode = inspected
            .as_ref()
            .and_then(|inspected| inspected.host_config.as_ref()?.network_mode.as_ref());
        let is_sidecar = mode.is_some_and(|mode| mode.starts_with("container:"));
        let networks = inspected
            .and_then(|inspected| inspected.network_settings?.networks)
            .unwrap_or_default();
        let linked =
            networks.iter().filter(|(name, _)| ![HOST_NETWORK, "none"].contains(&name.as_str()));
        let mut options = linked.map(|(_, endpoint)| endpoint.driver_opts.as_ref());
        let has_only_overlays = options
            .all(|options| options.is_some_and(|options| options.contains_key(OPTION_ADDRESS)));
        let has_unknown_networks = networks.is_empty() && !is_sidecar;

        joins_any_bridge = has_unknown_networks || !has_only_overlays;
    }

    isolation.permit_start(task, joins_any_bridge).await.map(Some)
}
