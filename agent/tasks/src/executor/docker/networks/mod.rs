//! Creates the engine network that backs a cluster network when the first local container needs it.
//!
//! Overlay networks use our network driver and the `null` IPAM driver. The managers assign the
//! addresses, several agents can share one engine, and the engine's own subnets cannot conflict.
//! The `null` driver rejects IPv6, so IPv6 is off on the engine network and our driver assigns IPv6
//! addresses itself.

pub(super) mod driver_check;
mod egress;
pub(super) mod node_local;

use super::{
    DockerExecutor,
    container_state::is_task,
    create_body::{NetworkSetup, endpoints},
    restricted::networks::{HOST_NETWORK, hostname_scope},
};
use crate::executor::{Attachment, ContainerConfig, ExecutorError, ExecutorFuture};
use node_local::{LABEL_OWNER, has_config_source};
use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    path::PathBuf,
    sync::Mutex,
    time::Duration,
};
use swarm_engine::{
    ContainerListing, EngineError,
    models::{
        ContainerInspectResponse, ContainerStateStatusEnum, ContainerSummary,
        ContainerSummaryStateEnum, Ipam, Network, NetworkConnectRequest, NetworkCreateRequest,
        NetworkDisconnectRequest,
    },
};
use swarm_engine_settings::DnsDefaults;
use swarm_files::{Durability, FileMode, Format, OnDamage, declare_record};
use swarm_host::{backing_name::BackingName, blocking::run_blocking, task_labels::LABEL_TASK_ID};
use swarm_network::{
    EngineNetworks, OPTION_NETWORK, ObservedNetwork, ObservedNetworks, RESOLV_CONF, TaskNamespaces,
    resolver,
};
use swarm_protocol::NodeNetwork;
use swarm_types::{NetworkId, SCOPE_SWARM, TaskId};
use tokio::sync::watch;

/// Time for the data plane to set up or reject a new network.
const NETWORK_READY_TIMEOUT: Duration = Duration::from_secs(10);
/// A slower inspection only postpones the removal of stale endpoints.
const BUSY_AFTER: Duration = Duration::from_secs(5);
/// Marks the engine networks that back cluster networks.
const LABEL: &str = "com.docker.swarm.network";
/// Marks a further engine network of a cluster network, which only the restricted stack in its
/// value uses.
const LABEL_STACK: &str = "com.docker.swarm.network.stack";

declare_record! {
    /// The `resolv.conf` of containers. Each creation compares it, and writes it again if it
    /// differs.
    const RESOLVER_FILE: Record<String> = Record {
        format: Format::text(),
        mode: FileMode::Public,
        durability: Durability::Unsynced,
        on_damage: OnDamage::Discard,
    };
}

impl DockerExecutor {
    /// Creates the engine networks and the `resolv.conf` that a container needs.
    #[expect(clippy::disallowed_methods, reason = "only root writes these directories")]
    pub(super) async fn ensure_network_setup(
        &self,
        config: &ContainerConfig,
    ) -> Result<NetworkSetup, ExecutorError> {
        let names = self.ensure_networks(config).await?;
        let default_network = egress::ensure_egress(self, config).await?;
        let Some(first) = config.attachments.first() else {
            return Ok(NetworkSetup { names, default_network, ..NetworkSetup::default() });
        };

        let host_file = tokio::fs::read_to_string(RESOLV_CONF).await.unwrap_or_default();
        let is_internal = config.node_local.is_empty()
            && config.attachments.iter().all(|attachment| attachment.internal);
        let resolver = resolver(
            &config.spec,
            first.gateway.into(),
            is_internal,
            &self.dns_defaults(),
            &host_file,
        );
        let resolv_conf = match &resolver.file {
            Some(content) => Some(self.write_resolv_conf(content).await?),
            None => None,
        };
        Ok(NetworkSetup { names, default_network, resolver: Some(resolver), resolv_conf })
    }

    /// Rejects a container whose encrypted network this host cannot set up. There is no unencrypted
    /// fallback.
    pub(super) async fn check_encrypted_networks(
        &self,
        config: &ContainerConfig,
    ) -> Result<(), ExecutorError> {
        let Some(applied) = self.network_status_rx.get() else { return Ok(()) };

        for attachment in config.attachments.iter().filter(|attachment| attachment.encrypted) {
            let id = attachment.network.to_string();
            let mut applied = applied.clone();
            let status = applied.wait_for(|applied| {
                applied.refused.contains_key(&id) || applied.present.contains(&id)
            });

            // A timeout has another cause than encryption. The network driver reports it when the
            // container starts.
            let Ok(Ok(status)) = tokio::time::timeout(NETWORK_READY_TIMEOUT, status).await else {
                continue;
            };
            if let Some(reason) = status.refused.get(&id) {
                return Err(ExecutorError::Rejected(format!(
                    "network {}: {reason}",
                    attachment.name
                )));
            }
        }
        Ok(())
    }

    /// Containers with the same content share one file, so the few files need no cleanup.
    #[expect(clippy::disallowed_methods, reason = "only root writes these directories")]
    async fn write_resolv_conf(&self, content: &str) -> Result<PathBuf, ExecutorError> {
        let mut hasher = DefaultHasher::new();
        content.hash(&mut hasher);
        let path = self.resolver_dir.join(format!("{:016x}-{}", hasher.finish(), content.len()));

        let source = path.clone();
        let present = run_blocking(move || RESOLVER_FILE.load_or_discard(&source)).await;
        if present.as_deref() == Some(content) {
            return Ok(path);
        }

        let dir = self.resolver_dir.clone();
        let selinux = self.selinux.clone();
        let target = path.clone();
        let content = content.to_owned();
        let written = tokio::task::spawn_blocking(move || {
            // Concurrent creations may write the same file.
            static WRITE_LOCK: Mutex<()> = Mutex::new(());
            let _writing = WRITE_LOCK.lock().expect("the lock is not poisoned");
            std::fs::create_dir_all(&dir)?;
            selinux.share_directory(&dir)?;
            RESOLVER_FILE.save(&target, &content)
        });

        let failed = |source| ExecutorError::Transient {
            what: format!("could not write {}", path.display()),
            source: Some(Box::new(source)),
        };
        written.await.unwrap_or_else(|error| Err(error.into())).map_err(failed)?;
        Ok(path)
    }

    /// Returns the names of the engine networks in the order of the attachments.
    async fn ensure_networks(
        &self,
        config: &ContainerConfig,
    ) -> Result<Vec<String>, ExecutorError> {
        let mut names = Vec::new();
        if config.network_count() == 0 {
            return Ok(names);
        }

        // The engine allows duplicate names, so creations are serialized.
        let _guard = self.network_lock.lock().await;
        let present = self.engine.list_networks().await?;

        for Attachment { network, name, internal, .. } in &config.attachments {
            let stack = hostname_scope(config, *network);
            let desired =
                DesiredNetwork { id: *network, name, internal: *internal, node_local: None, stack };
            names.push(self.ensure_one(desired, &present).await?);
        }

        for attachment in &config.node_local {
            let Some(network) = attachment.node_local.as_deref() else { continue };
            let desired = DesiredNetwork {
                id: attachment.network,
                name: &network.name,
                internal: network.internal,
                node_local: Some(network),
                stack: None,
            };
            names.push(self.ensure_one(desired, &present).await?);
        }
        Ok(names)
    }

    async fn ensure_one(
        &self,
        desired: DesiredNetwork<'_>,
        present: &[Network],
    ) -> Result<String, ExecutorError> {
        let mut candidates = present.iter().filter(|network| {
            network.labels.as_ref().and_then(|labels| labels.get(LABEL_STACK)).map(String::as_str)
                == desired.stack
        });
        let ours = candidates.find(|network| {
            self.as_managed(network).is_some_and(|managed| managed.network == Some(desired.id))
        });

        match ours.and_then(|network| network.name.clone()) {
            Some(name) => Ok(name),
            None if desired.node_local.is_some() => {
                self.remove_predecessors(desired.name, present).await;
                let remaining = self.engine.list_networks().await?;
                self.create_uniquely_named(desired, &remaining).await
            }
            None => self.create_uniquely_named(desired, present).await,
        }
    }

    /// A removed node-local network of the same name would keep its subnet and its parent interface
    /// from the new one.
    async fn remove_predecessors(&self, name: &str, present: &[Network]) {
        let namesakes = present.iter().filter(|network| {
            network.name.as_deref().and_then(|name| name.split('.').next()) == Some(name)
        });
        for old in namesakes
            .filter_map(|network| self.as_managed(network))
            .filter(|managed| managed.is_node_local)
        {
            if let Err(error) = self.engine.remove_network(&old.id).await {
                tracing::info!(
                    network = name,
                    %error,
                    "could not remove the previous network of this name"
                );
            }
        }
    }

    async fn create_uniquely_named(
        &self,
        desired: DesiredNetwork<'_>,
        present: &[Network],
    ) -> Result<String, ExecutorError> {
        let is_other = |network: &Network, id: &str| {
            network.name.as_deref() == Some(desired.name) && network.id.as_deref() != Some(id)
        };
        let needs_long_name =
            desired.stack.is_some() || desired.node_local.is_some_and(has_config_source);
        let is_name_free = !needs_long_name && !present.iter().any(|network| is_other(network, ""));

        // A worker of Docker's swarm creates an overlay only when a task needs it, and then needs
        // its name.
        if is_name_free && !self.is_in_swarm_mode(present).await? {
            let id = self.create_network(&desired, desired.name).await?;
            // Another agent may have created the same name concurrently. The engine then resolves
            // neither network by name.
            if !self.engine.list_networks().await?.iter().any(|network| is_other(network, &id)) {
                return Ok(desired.name.to_owned());
            }
            self.engine.remove_network(&id).await?;
        }

        // A local network, a removed cluster network, Docker's swarm or another agent has the name,
        // so ours gets a unique suffix.
        let stack = desired.stack.map(|stack| format!(".{stack}")).unwrap_or_default();
        let long_name =
            BackingName { name: desired.name, owner: &self.driver.name, id: desired.id };
        let name = format!("{long_name}{stack}");
        self.create_network(&desired, &name).await?;
        Ok(name)
    }

    /// Avoids `/info`, which runs several programs and would delay the first task of each network.
    async fn is_in_swarm_mode(&self, present: &[Network]) -> Result<bool, ExecutorError> {
        if present.iter().any(|network| network.scope.as_deref() == Some(SCOPE_SWARM)) {
            return Ok(true);
        }

        match self.engine.inspect_swarm().await {
            Ok(_) => Ok(true),
            // A worker and a locked manager respond with the same status as an engine outside a
            // swarm, but with other advice.
            Err(EngineError::Refused { status, message }) => {
                Ok(status == 503 && !message.contains("swarm init"))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the id of the new network.
    async fn create_network(
        &self,
        desired: &DesiredNetwork<'_>,
        name: &str,
    ) -> Result<String, ExecutorError> {
        let mut request = match desired.node_local {
            Some(network) => node_local::create_request(network, &self.driver.name),
            None => NetworkCreateRequest {
                driver: Some(self.driver.name.clone()),
                ipam: Some(Ipam { driver: Some("null".to_owned()), ..Ipam::default() }),
                ..NetworkCreateRequest::default()
            },
        };

        request.name = name.to_owned();
        request.internal = Some(desired.internal);
        if request.config_from.is_none() {
            mark_as_backing(&mut request, desired);
        }

        let driver = request.driver.clone().unwrap_or_default();
        let created = self.engine.create_network(&request).await.map_err(|error| {
            let refusal =
                swarm_host::engine_error::explain_global_plugin(&driver, &error.to_string());
            match refusal {
                Some(text) => ExecutorError::Rejected(text),
                None => error.into(),
            }
        });
        Ok(created?.id)
    }

    /// Does nothing if the container has already run.
    pub(super) async fn connect_remaining_networks(
        &self,
        config: &ContainerConfig,
        names: &[String],
        present: &ContainerInspectResponse,
    ) -> Result<(), ExecutorError> {
        let state = present.state.as_ref().and_then(|state| state.status);
        if state != Some(ContainerStateStatusEnum::CREATED) {
            return Ok(());
        }

        let settings =
            present.network_settings.as_ref().and_then(|settings| settings.networks.as_ref());
        let id = present.id.clone().unwrap_or_default();
        for (name, endpoint) in endpoints(config, names) {
            if settings.is_some_and(|networks| networks.contains_key(&name)) {
                continue;
            }
            let request =
                NetworkConnectRequest { container: id.clone(), endpoint_config: Some(endpoint) };
            self.engine.connect_network(&name, request.into()).await?;
        }
        Ok(())
    }

    /// Returns whether no standalone container depends on the network. With `evict`, disconnects
    /// the running ones and returns true.
    async fn release_network(&self, id: &str, evict: bool) -> Result<bool, ExecutorError> {
        let networks = self.engine.list_networks().await?;
        let Some(network) = networks.iter().find(|network| network.id.as_deref() == Some(id))
        else {
            return Ok(true);
        };

        let listing = if evict { ContainerListing::Running } else { ContainerListing::All };
        let containers = self.engine.list_containers(listing, &[]).await?;
        let mut dependents = containers.iter().filter(|container| depends_on(container, network));
        if !evict {
            return Ok(dependents.next().is_none());
        }

        // A container that was disconnected from its first network still names it as its network
        // mode.
        for container in dependents
            .filter(|container| is_connected(container, network))
            .filter_map(|container| container.id.clone())
        {
            tracing::info!(
                container,
                network = id,
                "disconnecting a container from a cluster network that this host removes"
            );
            let request = NetworkDisconnectRequest { container, force: Some(true) };
            self.engine.disconnect_network(id, request.into()).if_present().await?;
        }
        Ok(true)
    }

    /// Returns `None` unless this agent has created the network.
    fn as_managed(&self, network: &Network) -> Option<ObservedNetwork> {
        let config_from = network.config_from.as_ref().and_then(|from| from.network.as_deref());
        let configured =
            BackingName::of_configured(network.name.as_deref()?, config_from.unwrap_or_default());
        if let Some(BackingName { owner, id, .. }) = configured
            && owner == self.driver.name
        {
            let engine_id = network.id.clone()?;
            return Some(ObservedNetwork { id: engine_id, network: Some(id), is_node_local: true });
        }

        let is_node_local = network.labels.as_ref().and_then(|labels| labels.get(LABEL_OWNER))
            == Some(&self.driver.name);
        if !is_node_local && network.driver.as_ref() != Some(&self.driver.name) {
            return None;
        }

        let option = network.options.as_ref().and_then(|options| options.get(OPTION_NETWORK));
        Some(ObservedNetwork {
            id: network.id.clone()?,
            network: option.and_then(|id| NetworkId::parse(id).ok()),
            is_node_local,
        })
    }
}

impl TaskNamespaces for DockerExecutor {
    fn observe_namespace(&self, task: TaskId) -> ExecutorFuture<'_, Option<PathBuf>> {
        Box::pin(async move {
            // The list has the newest container first. The containers of a committed image inherit
            // the label.
            let Some(listed) = self.list(format!("{LABEL_TASK_ID}={task}"), |_| true).await?.pop()
            else {
                return Ok(None);
            };
            let Some(inspected) =
                self.engine.inspect_container(listed.id.as_str()).optional().await?
            else {
                return Ok(None);
            };

            let is_running = inspected.state.is_some_and(|state| state.running == Some(true));
            let mode =
                inspected.host_config.and_then(|config| config.network_mode).unwrap_or_default();
            // The rules of a primary cover its sidecars, and the engine removes the links when the
            // primary ends.
            let has_own_namespace = mode != HOST_NETWORK && !mode.starts_with("container:");
            if !is_running || !has_own_namespace {
                return Ok(None);
            }

            let path = inspected
                .network_settings
                .and_then(|settings| settings.sandbox_key)
                .unwrap_or_default();
            Ok(Some(path.into()))
        })
    }
}

impl EngineNetworks for DockerExecutor {
    fn observe(&self) -> ExecutorFuture<'_, ObservedNetworks> {
        Box::pin(async {
            let present = self.engine.list_networks().await?;
            let egress_bridges = egress::select_egress_bridges(self, &present);
            let networks: Vec<_> =
                present.iter().filter_map(|network| self.as_managed(network)).collect();
            if networks.is_empty() {
                return Ok(ObservedNetworks { egress_bridges, ..ObservedNetworks::default() });
            }

            let containers = self.engine.list_containers(ContainerListing::All, &[]).await?;

            // The engine still lists the endpoints of containers that exited while it was down.
            let ended = |state| {
                matches!(
                    state,
                    Some(ContainerSummaryStateEnum::EXITED | ContainerSummaryStateEnum::DEAD)
                )
            };
            let live = containers.into_iter().filter(|container| !ended(container.state));
            let settings =
                live.filter_map(|container| container.network_settings?.networks).flatten();
            let on_ours = settings.filter(|(_, endpoint)| {
                networks.iter().any(|n| endpoint.network_id.as_ref() == Some(&n.id))
            });
            let endpoints = on_ours.filter_map(|(_, endpoint)| endpoint.endpoint_id).collect();

            Ok(ObservedNetworks { networks, endpoints, egress_bridges })
        })
    }

    /// The engine holds the lock of a container during such an operation, and an inspection waits
    /// for that lock.
    fn has_busy_container(&self) -> ExecutorFuture<'_, bool> {
        Box::pin(async {
            let containers = self.engine.list_containers(ContainerListing::All, &[]).await?;

            for id in containers.into_iter().filter_map(|container| container.id) {
                let inspection = self.engine.inspect_container(&id).optional();
                let Ok(inspected) = tokio::time::timeout(BUSY_AFTER, inspection).await else {
                    return Ok(true);
                };
                inspected?;
            }
            Ok(false)
        })
    }

    fn ensure_network<'a>(&'a self, network: &'a NodeNetwork) -> ExecutorFuture<'a, String> {
        Box::pin(async move {
            let _guard = self.network_lock.lock().await;
            let present = self.engine.list_networks().await?;

            let desired = DesiredNetwork {
                id: network.id,
                name: &network.name,
                internal: network.internal,
                node_local: network.node_local(),
                stack: None,
            };
            self.ensure_one(desired, &present).await
        })
    }

    fn dns_defaults(&self) -> DnsDefaults {
        self.engine.observe_config().config.dns()
    }

    fn watch_root_dir(&self) -> watch::Receiver<Option<PathBuf>> {
        self.root_dir_tx.subscribe()
    }

    fn ensure_resolv_conf<'a>(&'a self, content: &'a str) -> ExecutorFuture<'a, PathBuf> {
        Box::pin(self.write_resolv_conf(content))
    }

    fn remove_network<'a>(
        &'a self,
        id: &'a str,
        is_needed: &'a (dyn Fn() -> bool + Sync),
        evict: bool,
    ) -> ExecutorFuture<'a, bool> {
        Box::pin(async move {
            // The lock excludes a concurrent creation that is about to reuse this network.
            let _guard = self.network_lock.lock().await;
            // The order matters: `is_needed` stays true until the engine lists the new container.
            if is_needed() || !self.release_network(id, evict).await? {
                return Ok(false);
            }

            self.engine.remove_network(id).if_present().await?;
            Ok(true)
        })
    }
}

#[derive(Clone, Copy)]
struct DesiredNetwork<'a> {
    id: NetworkId,
    name: &'a str,
    internal: bool,
    /// See [`LABEL_STACK`].
    stack: Option<&'a str>,
    node_local: Option<&'a swarm_types::Network>,
}

fn mark_as_backing(request: &mut NetworkCreateRequest, desired: &DesiredNetwork<'_>) {
    let options = request.options.get_or_insert_default();
    options.insert(OPTION_NETWORK.to_owned(), desired.id.to_string());

    let labels = request.labels.get_or_insert_default();
    labels.insert(LABEL.to_owned(), desired.id.to_string());
    if let Some(stack) = desired.stack {
        labels.insert(LABEL_STACK.to_owned(), stack.to_owned());
    }
}

/// Whether the container is standalone and is attached to the network, or will be when it starts.
pub(super) fn depends_on(container: &ContainerSummary, network: &Network) -> bool {
    let mode = container.host_config.as_ref().and_then(|config| config.network_mode.as_ref());
    !is_task(container) && (is_connected(container, network) || names_network(mode, network))
}

fn is_connected(container: &ContainerSummary, network: &Network) -> bool {
    let mut endpoints = container
        .network_settings
        .iter()
        .filter_map(|settings| settings.networks.as_ref())
        .flatten();
    // For a container that never ran, the engine reports only the network's name.
    endpoints.any(|(name, endpoint)| {
        names_network(Some(name), network) || names_network(endpoint.network_id.as_ref(), network)
    })
}

fn names_network(text: Option<&String>, network: &Network) -> bool {
    text.is_some() && (text == network.name.as_ref() || text == network.id.as_ref())
}
