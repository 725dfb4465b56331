//! Starts a restricted container only where the host's packet filter covers it.

use super::grant_hint;
use crate::{
    executor::{ContainerConfig, ContainerId, DockerExecutor, ExecutorError, ExecutorFuture},
    network::{OPTION_ADDRESS, StartPermit, TaskNamespaces},
    task_labels::LABEL_TASK_ID,
};
use std::path::PathBuf;
use swarm_protocol::restriction::Restriction;
use swarm_types::{NetworkId, TaskId, access::GrantKind};

const HOST_NETWORK: &str = "host";

/// Rejects the networks whose packets or names the agent does not control.
pub(crate) fn check_networks(config: &ContainerConfig, Restriction { stack, grants, .. }: &Restriction) -> Result<(), ExecutorError> {
    let node_local = || config.node_local.iter().filter_map(|attachment| Some((attachment.network, attachment.node_local.as_deref()?)));
    let unfiltered = node_local().find(|(_, network)| network.driver != "bridge").map(|(_, network)| network.name.as_str());
    if let Some(name) = unfiltered.or(config.network.as_deref().filter(|name| *name == HOST_NETWORK))
        && !grants.has(GrantKind::HostAccess, "")
    {
        let hint = grant_hint(stack, GrantKind::HostAccess, "");
        return Err(ExecutorError::Rejected(format!("network {name} cannot be isolated from the hosts; {hint}")));
    }
    match node_local().find(|(id, _)| hostname_scope(config, *id).is_some()) {
        Some((_, network)) => Err(ExecutorError::Rejected(format!(
            "a restricted stack cannot set a hostname on the node-local network {}, which is not its own",
            network.name
        ))),
        None => Ok(()),
    }
}

/// Returns the task's stack if other stacks on the network must not learn the hostname from the engine. The engine resolves a hostname for
/// all containers of one engine network, before it asks the agent.
pub(crate) fn hostname_scope(config: &ContainerConfig, network: NetworkId) -> Option<&str> {
    let restriction = config.restriction.as_ref().filter(|_| !config.spec.hostname.is_empty())?;
    restriction.foreign_networks.contains(&network).then_some(&restriction.stack)
}

/// Returns `None` for an executor without cluster networks.
pub(crate) async fn permit_start(executor: &DockerExecutor, task: TaskId, id: &ContainerId) -> Result<Option<StartPermit>, ExecutorError> {
    let Some(isolation) = executor.isolation.get() else { return Ok(None) };
    let mut joins_any_bridge = true;
    if isolation.restriction(task)?.is_some() {
        let inspected = executor.client.inspect_container(&executor.client.engine().await?, id.as_str()).await?;
        let networks = inspected.and_then(|inspected| inspected.network_settings?.networks).unwrap_or_default();
        let linked = networks.iter().filter(|(name, _)| ![HOST_NETWORK, "none"].contains(&name.as_str()));
        let mut options = linked.map(|(_, endpoint)| endpoint.driver_opts.as_ref());
        joins_any_bridge =
            networks.is_empty() || !options.all(|options| options.is_some_and(|options| options.contains_key(OPTION_ADDRESS)));
    }
    isolation.permit_start(task, joins_any_bridge).await.map(Some)
}

impl TaskNamespaces for DockerExecutor {
    fn observe_namespace(&self, task: TaskId) -> ExecutorFuture<'_, Option<PathBuf>> {
        Box::pin(async move {
            let engine = self.client.engine().await?;
            // The list has the newest container first. The containers of a committed image inherit the label.
            let Some(listed) = self.list(format!("{LABEL_TASK_ID}={task}"), |_| true).await?.pop() else { return Ok(None) };
            let Some(inspected) = self.client.inspect_container(&engine, listed.id.as_str()).await? else { return Ok(None) };
            let is_running = inspected.state.is_some_and(|state| state.running == Some(true));
            let is_on_host = inspected.host_config.is_some_and(|config| config.network_mode.as_deref() == Some(HOST_NETWORK));
            let path = inspected.network_settings.and_then(|settings| settings.sandbox_key).unwrap_or_default();
            Ok((is_running && !is_on_host).then(|| path.into()))
        })
    }
}
