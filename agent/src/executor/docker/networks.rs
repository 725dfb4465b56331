//! The engine's networks behind which cluster networks are: made when the first task of the node needs one, by our driver.
//!
//! The engine manages no addresses on them (the driver `null`): they are decided with the tasks, several agents may have one
//! network on one engine, and no subnet of the engine's own is in the way. That driver refuses networks with IPv6, so it is off
//! on all of them; containers get their IPv6 addresses from our driver all the same.

use super::{
    DockerExecutor,
    client::{Engine, status_of},
    container_state::LABEL_TASK_ID,
    create_body::{NetworkSetup, endpoint},
};
use crate::{
    executor::{Attachment, ContainerConfig, ExecutorError, ExecutorFuture},
    network::{EngineNetworks, OPTION_NETWORK, ObservedNetwork, ObservedNetworks, RESOLV_CONF, resolver},
};
use bollard::{
    models::{
        ContainerInspectResponse, ContainerStateStatusEnum, ContainerSummary, ContainerSummaryStateEnum, EndpointSettings, Ipam, Network,
        NetworkConnectRequest, NetworkCreateRequest, NetworkDisconnectRequest,
    },
    query_parameters::{ListContainersOptionsBuilder, ListNetworksOptions},
};
use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    path::PathBuf,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};
use swarm_protocol::NodeNetwork;
use swarm_types::NetworkId;

/// How long a network that a node was just told of may take until it is there or known to be impossible.
const NETWORK_READY_TIMEOUT: Duration = Duration::from_secs(10);
/// Names the engine's own kind of network in its list.
const LABEL: &str = "com.docker.swarm.network";

impl DockerExecutor {
    /// Makes sure of everything that an order's container needs for being on cluster networks.
    pub(super) async fn ensure_network_setup(&self, engine: &Engine, config: &ContainerConfig) -> Result<NetworkSetup, ExecutorError> {
        let names = self.ensure_networks(engine, config).await?;
        let Some(first) = config.attachments.first() else { return Ok(NetworkSetup::default()) };
        // Without the file there is nothing that it adds.
        let host_file = tokio::fs::read_to_string(RESOLV_CONF).await.unwrap_or_default();
        let resolver = resolver(&config.spec, first.gateway.into(), &host_file);
        let resolv_conf = match &resolver.file {
            Some(content) => Some(self.write_resolv_conf(content).await?),
            None => None,
        };
        Ok(NetworkSetup { names, resolver: Some(resolver), resolv_conf })
    }

    /// Refuses what needs an encrypted network that this host cannot carry: there is no other way for its packets.
    pub(super) async fn check_encrypted_networks(&self, config: &ContainerConfig) -> Result<(), ExecutorError> {
        let Some(applied) = self.network_status_rx.get() else { return Ok(()) };
        for attachment in config.attachments.iter().filter(|attachment| attachment.encrypted) {
            let id = attachment.network.to_string();
            let mut applied = applied.clone();
            let status = applied.wait_for(|applied| applied.refused.contains_key(&id) || applied.carried.contains(&id));
            // Longer than that is no matter of encryption; the link that the container asks for tells what is wrong.
            let Ok(Ok(status)) = tokio::time::timeout(NETWORK_READY_TIMEOUT, status).await else { continue };
            if let Some(reason) = status.refused.get(&id) {
                return Err(ExecutorError::Rejected(format!("network {}: {reason}", attachment.name)));
            }
        }
        Ok(())
    }

    /// A file with this content. Containers with the same content share one, so there are few, and they stay.
    async fn write_resolv_conf(&self, content: &str) -> Result<PathBuf, ExecutorError> {
        let mut hasher = DefaultHasher::new();
        content.hash(&mut hasher);
        let path = self.resolver_dir.join(format!("{:016x}-{}", hasher.finish(), content.len()));
        if tokio::fs::read_to_string(&path).await.is_ok_and(|present| present == content) {
            return Ok(path);
        }
        // Containers that are made at a time may want the same content.
        static TEMP_FILE_COUNT: AtomicU64 = AtomicU64::new(0);
        let temp_path = path.with_extension(format!("new{}", TEMP_FILE_COUNT.fetch_add(1, Ordering::Relaxed)));
        let written = async {
            tokio::fs::create_dir_all(&self.resolver_dir).await?;
            tokio::fs::write(&temp_path, content).await?;
            tokio::fs::rename(&temp_path, &path).await
        };
        let failed =
            |source| ExecutorError::Transient { what: format!("could not write {}", path.display()), source: Some(Box::new(source)) };
        written.await.map_err(failed)?;
        Ok(path)
    }

    /// Makes sure of the engine's networks for an order; their names, in the order of its attachments.
    async fn ensure_networks(&self, engine: &Engine, config: &ContainerConfig) -> Result<Vec<String>, ExecutorError> {
        let mut names = Vec::new();
        if config.attachments.is_empty() {
            return Ok(names);
        }
        // One at a time: the engine would make two of a name.
        let _guard = self.network_lock.lock().await;
        let present = self.list_networks(engine).await?;
        for Attachment { network, name, internal, .. } in &config.attachments {
            names.push(self.ensure_one(engine, DesiredNetwork { id: *network, name, internal: *internal }, &present).await?);
        }
        Ok(names)
    }

    async fn ensure_one(&self, engine: &Engine, desired: DesiredNetwork<'_>, present: &[Network]) -> Result<String, ExecutorError> {
        let ours = present.iter().find(|network| self.as_managed(network).is_some_and(|managed| managed.network == Some(desired.id)));
        match ours.and_then(|network| network.name.clone()) {
            Some(name) => Ok(name),
            None => self.create_uniquely_named(engine, desired, present).await,
        }
    }

    async fn create_uniquely_named(
        &self,
        engine: &Engine,
        desired: DesiredNetwork<'_>,
        present: &[Network],
    ) -> Result<String, ExecutorError> {
        let is_other = |network: &Network, id: &str| network.name.as_deref() == Some(desired.name) && network.id.as_deref() != Some(id);
        if !present.iter().any(|network| is_other(network, "")) {
            let id = self.create_network(engine, &desired, desired.name).await?;
            // Another agent of this engine may have made one meanwhile; the engine takes both, and finds neither by name.
            if !self.list_networks(engine).await?.iter().any(|network| is_other(network, &id)) {
                return Ok(desired.name.to_owned());
            }
            engine.docker().remove_network(&id).await.map_err(|error| self.client.classify_error(engine, error))?;
        }
        // Somebody else's of that name stays what it is: a network of the engine, or of another agent beside us.
        let name = format!("{}.{}", desired.name, self.driver);
        self.create_network(engine, &desired, &name).await?;
        Ok(name)
    }

    /// The new network's id.
    async fn create_network(&self, engine: &Engine, desired: &DesiredNetwork<'_>, name: &str) -> Result<String, ExecutorError> {
        let request = NetworkCreateRequest {
            name: name.to_owned(),
            driver: Some(self.driver.clone()),
            internal: Some(desired.internal),
            ipam: Some(Ipam { driver: Some("null".to_owned()), ..Ipam::default() }),
            options: Some(HashMap::from([(OPTION_NETWORK.to_owned(), desired.id.to_string())])),
            labels: Some(HashMap::from([(LABEL.to_owned(), desired.id.to_string())])),
            ..NetworkCreateRequest::default()
        };
        match engine.docker().create_network(request).await {
            Ok(created) => Ok(created.id),
            Err(error) => Err(self.client.classify_error(engine, error)),
        }
    }

    /// Connects a container with the networks that it was not made with, if it never ran.
    pub(super) async fn connect_remaining_networks(
        &self,
        engine: &Engine,
        config: &ContainerConfig,
        names: &[String],
        present: &ContainerInspectResponse,
    ) -> Result<(), ExecutorError> {
        let state = present.state.as_ref().and_then(|state| state.status);
        if state != Some(ContainerStateStatusEnum::CREATED) {
            return Ok(());
        }
        let settings = present.network_settings.as_ref().and_then(|settings| settings.networks.as_ref());
        let id = present.id.clone().unwrap_or_default();
        let ours = config.attachments.iter().zip(names).map(|(attachment, name)| (name.as_str(), endpoint(attachment)));
        let extra = config.extra_engine_network().map(|name| (name, EndpointSettings::default()));
        for (name, endpoint) in ours.chain(extra) {
            if settings.is_some_and(|networks| networks.contains_key(name)) {
                continue;
            }
            let request = NetworkConnectRequest { container: id.clone(), endpoint_config: Some(endpoint) };
            match engine.docker().connect_network(name, request).await {
                Ok(()) => {}
                Err(error) => return Err(self.client.classify_error(engine, error)),
            }
        }
        Ok(())
    }

    /// Whether no container that is no task would miss a network; `evict` ones leave it.
    async fn release_network(&self, engine: &Engine, id: &str, evict: bool) -> Result<bool, ExecutorError> {
        let networks = self.list_networks(engine).await?;
        let Some(network) = networks.iter().find(|network| network.id.as_deref() == Some(id)) else { return Ok(true) };
        let options = ListContainersOptionsBuilder::new().all(!evict).build();
        let containers = engine.docker().list_containers(Some(options)).await.map_err(|error| self.client.classify_error(engine, error))?;
        let mut dependents = containers.iter().filter(|container| depends_on(container, network));
        if !evict {
            return Ok(dependents.next().is_none());
        }
        for container in dependents.filter_map(|container| container.id.clone()) {
            tracing::info!(container, network = id, "a container leaves a network of the cluster, which this host left");
            let request = NetworkDisconnectRequest { container, force: Some(true) };
            self.ignore_not_found(engine, engine.docker().disconnect_network(id, request).await)?;
        }
        Ok(true)
    }

    async fn list_networks(&self, engine: &Engine) -> Result<Vec<Network>, ExecutorError> {
        engine.docker().list_networks(None::<ListNetworksOptions>).await.map_err(|error| self.client.classify_error(engine, error))
    }

    /// The network as one of ours, if it is.
    fn as_managed(&self, network: &Network) -> Option<ObservedNetwork> {
        if network.driver.as_ref() != Some(&self.driver) {
            return None;
        }
        let option = network.options.as_ref().and_then(|options| options.get(OPTION_NETWORK));
        Some(ObservedNetwork { id: network.id.clone()?, network: option.and_then(|id| NetworkId::parse(id).ok()) })
    }
}

impl EngineNetworks for DockerExecutor {
    fn observe(&self) -> ExecutorFuture<'_, ObservedNetworks> {
        Box::pin(async {
            let engine = self.client.engine().await?;
            let networks: Vec<_> = self.list_networks(&engine).await?.iter().filter_map(|network| self.as_managed(network)).collect();
            if networks.is_empty() {
                return Ok(ObservedNetworks::default());
            }
            let options = ListContainersOptionsBuilder::new().all(true).build();
            let containers =
                engine.docker().list_containers(Some(options)).await.map_err(|error| self.client.classify_error(&engine, error))?;
            // The engine still shows the endpoints of those that ended while it was dead.
            let ended = |state| matches!(state, Some(ContainerSummaryStateEnum::EXITED | ContainerSummaryStateEnum::DEAD));
            let live = containers.into_iter().filter(|container| !ended(container.state));
            let settings = live.filter_map(|container| container.network_settings?.networks).flatten();
            let on_ours = settings.filter(|(_, endpoint)| networks.iter().any(|n| endpoint.network_id.as_ref() == Some(&n.id)));
            let endpoints = on_ours.filter_map(|(_, endpoint)| endpoint.endpoint_id).collect();
            Ok(ObservedNetworks { networks, endpoints })
        })
    }

    fn ensure_network<'a>(&'a self, network: &'a NodeNetwork) -> ExecutorFuture<'a, String> {
        Box::pin(async move {
            let engine = self.client.engine().await?;
            let _guard = self.network_lock.lock().await;
            let present = self.list_networks(&engine).await?;
            let desired = DesiredNetwork { id: network.id, name: &network.name, internal: network.internal };
            self.ensure_one(&engine, desired, &present).await
        })
    }

    fn ensure_resolv_conf<'a>(&'a self, content: &'a str) -> ExecutorFuture<'a, PathBuf> {
        Box::pin(self.write_resolv_conf(content))
    }

    fn remove_network<'a>(&'a self, id: &'a str, is_needed: &'a (dyn Fn() -> bool + Sync), evict: bool) -> ExecutorFuture<'a, bool> {
        Box::pin(async move {
            let engine = self.client.engine().await?;
            // Not while one is being made: it may be about to be found.
            let _guard = self.network_lock.lock().await;
            // In this order: who is making a container says so until the engine has it.
            if is_needed() || !self.release_network(&engine, id, evict).await? {
                return Ok(false);
            }
            match engine.docker().remove_network(id).await {
                Err(error) if status_of(&error) != Some(404) => Err(self.client.classify_error(&engine, error)),
                _ => Ok(true),
            }
        })
    }
}

/// A cluster network that the engine is to have.
#[derive(Clone, Copy)]
struct DesiredNetwork<'a> {
    id: NetworkId,
    name: &'a str,
    internal: bool,
}

/// Whether a container that is no task would miss this network: it is on it, or would be when it is started.
fn depends_on(container: &ContainerSummary, network: &Network) -> bool {
    if container.labels.as_ref().is_some_and(|labels| labels.contains_key(LABEL_TASK_ID)) {
        return false;
    }
    let is_match = |text: Option<&String>| text.is_some() && (text == network.name.as_ref() || text == network.id.as_ref());
    let settings = container.network_settings.as_ref().and_then(|settings| settings.networks.as_ref());
    // The engine names the network of a container that never ran, and no more.
    let is_on = settings
        .is_some_and(|networks| networks.iter().any(|(name, endpoint)| is_match(Some(name)) || is_match(endpoint.network_id.as_ref())));
    is_on || is_match(container.host_config.as_ref().and_then(|config| config.network_mode.as_ref()))
}
