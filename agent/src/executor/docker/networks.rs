//! The engine's networks behind which cluster networks are: made when the first task of the node needs one, by our driver.
//!
//! The engine manages no addresses on them (the driver `null`): they are decided with the tasks, several agents may have one
//! network on one engine, and no subnet of the engine's own is in the way. That driver refuses networks with IPv6, so it is off
//! on all of them; containers get their IPv6 addresses from our driver all the same.

use super::{
    DockerExecutor,
    create_body::{Places, endpoint},
    link::{Engine, status_of},
    view::LABEL_TASK_ID,
};
use crate::{
    executor::{Attachment, ContainerOrder, ExecutorError, Step},
    network::{EngineNetworks, OPTION_NETWORK, Observed, RESOLV_CONF, ShadowNetwork, resolver},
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
const CARRIED_WITHIN: Duration = Duration::from_secs(10);
/// Names the engine's own kind of network in its list.
const LABEL: &str = "com.docker.swarm.network";

impl DockerExecutor {
    /// Makes sure of everything that an order's container needs for being on cluster networks.
    pub(super) async fn ensure_places(&self, engine: &Engine, order: &ContainerOrder) -> Result<Places, ExecutorError> {
        let names = self.ensure_networks(engine, order).await?;
        let Some(first) = order.attachments.first() else { return Ok(Places::default()) };
        // Without the file there is nothing that it adds.
        let host_file = tokio::fs::read_to_string(RESOLV_CONF).await.unwrap_or_default();
        let resolver = resolver(&order.spec, first.gateway.into(), &host_file);
        let resolv_conf = match &resolver.file {
            Some(content) => Some(self.write_resolv_conf(content).await?),
            None => None,
        };
        Ok(Places { names, resolver: Some(resolver), resolv_conf })
    }

    /// Refuses what needs an encrypted network that this host cannot carry: there is no other way for its packets.
    pub(super) async fn check_carried(&self, order: &ContainerOrder) -> Result<(), ExecutorError> {
        let Some(applied) = self.carried.get() else { return Ok(()) };
        for attachment in order.attachments.iter().filter(|attachment| attachment.encrypted) {
            let id = attachment.network.to_string();
            let mut applied = applied.clone();
            let known = applied.wait_for(|applied| applied.refused.contains_key(&id) || applied.carried.contains(&id));
            // Longer than that is no matter of encryption; the link that the container asks for tells what is wrong.
            let Ok(Ok(known)) = tokio::time::timeout(CARRIED_WITHIN, known).await else { continue };
            if let Some(why) = known.refused.get(&id) {
                return Err(ExecutorError::Refused(format!("network {}: {why}", attachment.name)));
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
        static ASIDE: AtomicU64 = AtomicU64::new(0);
        let aside = path.with_extension(format!("new{}", ASIDE.fetch_add(1, Ordering::Relaxed)));
        let written = async {
            tokio::fs::create_dir_all(&self.resolver_dir).await?;
            tokio::fs::write(&aside, content).await?;
            tokio::fs::rename(&aside, &path).await
        };
        let failed =
            |source| ExecutorError::Unready { what: format!("could not write {}", path.display()), source: Some(Box::new(source)) };
        written.await.map_err(failed)?;
        Ok(path)
    }

    /// Makes sure of the engine's networks for an order; their names, in the order of its attachments.
    async fn ensure_networks(&self, engine: &Engine, order: &ContainerOrder) -> Result<Vec<String>, ExecutorError> {
        let mut names = Vec::new();
        if order.attachments.is_empty() {
            return Ok(names);
        }
        // One at a time: the engine would make two of a name.
        let _making = self.making_networks.lock().await;
        let present = self.list_networks(engine).await?;
        for Attachment { network, name, internal, .. } in &order.attachments {
            names.push(self.ensure_one(engine, Wanted { id: *network, name, internal: *internal }, &present).await?);
        }
        Ok(names)
    }

    async fn ensure_one(&self, engine: &Engine, wanted: Wanted<'_>, present: &[Network]) -> Result<String, ExecutorError> {
        let ours = present.iter().find(|network| self.shadow(network).is_some_and(|shadow| shadow.network == Some(wanted.id)));
        match ours.and_then(|network| network.name.clone()) {
            Some(name) => Ok(name),
            None => self.make_network(engine, wanted, present).await,
        }
    }

    async fn make_network(&self, engine: &Engine, wanted: Wanted<'_>, present: &[Network]) -> Result<String, ExecutorError> {
        let is_other = |network: &Network, id: &str| network.name.as_deref() == Some(wanted.name) && network.id.as_deref() != Some(id);
        if !present.iter().any(|network| is_other(network, "")) {
            let id = self.create_network(engine, &wanted, wanted.name).await?;
            // Another agent of this engine may have made one meanwhile; the engine takes both, and finds neither by name.
            if !self.list_networks(engine).await?.iter().any(|network| is_other(network, &id)) {
                return Ok(wanted.name.to_owned());
            }
            engine.docker().remove_network(&id).await.map_err(|error| self.link.judge(engine, error))?;
        }
        // Somebody else's of that name stays what it is: a network of the engine, or of another agent beside us.
        let name = format!("{}.{}", wanted.name, self.driver);
        self.create_network(engine, &wanted, &name).await?;
        Ok(name)
    }

    /// The new network's id.
    async fn create_network(&self, engine: &Engine, wanted: &Wanted<'_>, name: &str) -> Result<String, ExecutorError> {
        let request = NetworkCreateRequest {
            name: name.to_owned(),
            driver: Some(self.driver.clone()),
            internal: Some(wanted.internal),
            ipam: Some(Ipam { driver: Some("null".to_owned()), ..Ipam::default() }),
            options: Some(HashMap::from([(OPTION_NETWORK.to_owned(), wanted.id.to_string())])),
            labels: Some(HashMap::from([(LABEL.to_owned(), wanted.id.to_string())])),
            ..NetworkCreateRequest::default()
        };
        match engine.docker().create_network(request).await {
            Ok(made) => Ok(made.id),
            Err(error) => Err(self.link.judge(engine, error)),
        }
    }

    /// Connects a container with the networks that it was not made with, if it never ran.
    pub(super) async fn connect_rest(
        &self,
        engine: &Engine,
        order: &ContainerOrder,
        names: &[String],
        present: &ContainerInspectResponse,
    ) -> Result<(), ExecutorError> {
        let state = present.state.as_ref().and_then(|state| state.status);
        if state != Some(ContainerStateStatusEnum::CREATED) {
            return Ok(());
        }
        let settings = present.network_settings.as_ref().and_then(|settings| settings.networks.as_ref());
        let id = present.id.clone().unwrap_or_default();
        let ours = order.attachments.iter().zip(names).map(|(attachment, name)| (name.as_str(), endpoint(attachment)));
        let beside = order.network_beside().map(|name| (name, EndpointSettings::default()));
        for (name, endpoint) in ours.chain(beside) {
            if settings.is_some_and(|networks| networks.contains_key(name)) {
                continue;
            }
            let request = NetworkConnectRequest { container: id.clone(), endpoint_config: Some(endpoint) };
            match engine.docker().connect_network(name, request).await {
                Ok(()) => {}
                Err(error) => return Err(self.link.judge(engine, error)),
            }
        }
        Ok(())
    }

    /// Whether no container that is no task would miss a network; `evicted` ones leave it.
    async fn is_free(&self, engine: &Engine, id: &str, evicted: bool) -> Result<bool, ExecutorError> {
        let networks = self.list_networks(engine).await?;
        let Some(network) = networks.iter().find(|network| network.id.as_deref() == Some(id)) else { return Ok(true) };
        let options = ListContainersOptionsBuilder::new().all(!evicted).build();
        let containers = engine.docker().list_containers(Some(options)).await.map_err(|error| self.link.judge(engine, error))?;
        let mut missing = containers.iter().filter(|container| would_miss(container, network));
        if !evicted {
            return Ok(missing.next().is_none());
        }
        for container in missing.filter_map(|container| container.id.clone()) {
            tracing::info!(container, network = id, "a container leaves a network of the cluster, which this host left");
            let request = NetworkDisconnectRequest { container, force: Some(true) };
            self.settle(engine, engine.docker().disconnect_network(id, request).await)?;
        }
        Ok(true)
    }

    async fn list_networks(&self, engine: &Engine) -> Result<Vec<Network>, ExecutorError> {
        engine.docker().list_networks(None::<ListNetworksOptions>).await.map_err(|error| self.link.judge(engine, error))
    }

    /// The network as one of ours, if it is.
    fn shadow(&self, network: &Network) -> Option<ShadowNetwork> {
        if network.driver.as_ref() != Some(&self.driver) {
            return None;
        }
        let option = network.options.as_ref().and_then(|options| options.get(OPTION_NETWORK));
        Some(ShadowNetwork { id: network.id.clone()?, network: option.and_then(|id| NetworkId::parse(id).ok()) })
    }
}

impl EngineNetworks for DockerExecutor {
    fn observe(&self) -> Step<'_, Observed> {
        Box::pin(async {
            let engine = self.link.engine().await?;
            let networks: Vec<_> = self.list_networks(&engine).await?.iter().filter_map(|network| self.shadow(network)).collect();
            if networks.is_empty() {
                return Ok(Observed::default());
            }
            let options = ListContainersOptionsBuilder::new().all(true).build();
            let containers = engine.docker().list_containers(Some(options)).await.map_err(|error| self.link.judge(&engine, error))?;
            // The engine still shows the endpoints of those that ended while it was dead.
            let ended = |state| matches!(state, Some(ContainerSummaryStateEnum::EXITED | ContainerSummaryStateEnum::DEAD));
            let live = containers.into_iter().filter(|container| !ended(container.state));
            let settings = live.filter_map(|container| container.network_settings?.networks).flatten();
            let on_ours = settings.filter(|(_, endpoint)| networks.iter().any(|n| endpoint.network_id.as_ref() == Some(&n.id)));
            let endpoints = on_ours.filter_map(|(_, endpoint)| endpoint.endpoint_id).collect();
            Ok(Observed { networks, endpoints })
        })
    }

    fn ensure_network<'a>(&'a self, network: &'a NodeNetwork) -> Step<'a, String> {
        Box::pin(async move {
            let engine = self.link.engine().await?;
            let _making = self.making_networks.lock().await;
            let present = self.list_networks(&engine).await?;
            let wanted = Wanted { id: network.id, name: &network.name, internal: network.internal };
            self.ensure_one(&engine, wanted, &present).await
        })
    }

    fn ensure_resolv_conf<'a>(&'a self, content: &'a str) -> Step<'a, PathBuf> {
        Box::pin(self.write_resolv_conf(content))
    }

    fn remove_network<'a>(&'a self, id: &'a str, is_needed: &'a (dyn Fn() -> bool + Sync), evicted: bool) -> Step<'a, bool> {
        Box::pin(async move {
            let engine = self.link.engine().await?;
            // Not while one is being made: it may be about to be found.
            let _making = self.making_networks.lock().await;
            // In this order: who is making a container says so until the engine has it.
            if is_needed() || !self.is_free(&engine, id, evicted).await? {
                return Ok(false);
            }
            match engine.docker().remove_network(id).await {
                Err(error) if status_of(&error) != Some(404) => Err(self.link.judge(&engine, error)),
                _ => Ok(true),
            }
        })
    }
}

/// A cluster network that the engine is to have.
#[derive(Clone, Copy)]
struct Wanted<'a> {
    id: NetworkId,
    name: &'a str,
    internal: bool,
}

/// Whether a container that is no task would miss this network: it is on it, or would be when it is started.
fn would_miss(container: &ContainerSummary, network: &Network) -> bool {
    if container.labels.as_ref().is_some_and(|labels| labels.contains_key(LABEL_TASK_ID)) {
        return false;
    }
    let is_it = |text: Option<&String>| text.is_some() && (text == network.name.as_ref() || text == network.id.as_ref());
    let settings = container.network_settings.as_ref().and_then(|settings| settings.networks.as_ref());
    // The engine names the network of a container that never ran, and no more.
    let is_on = settings.is_some_and(|networks| networks.iter().any(|(name, place)| is_it(Some(name)) || is_it(place.network_id.as_ref())));
    is_on || is_it(container.host_config.as_ref().and_then(|config| config.network_mode.as_ref()))
}
