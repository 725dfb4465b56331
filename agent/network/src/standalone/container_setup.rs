//! Prepares a cluster network for a standalone container: finds the network, creates it in dockerd
//! and derives the DNS settings.

use super::{
    attachments::{AttachmentApi, ManagerLink, ManagersUnavailable},
    reservations::Reservation,
};
use crate::{NetworkConfig, Networks, RESOLV_CONF, resolver};
use std::{collections::BTreeSet, io, net::IpAddr, path::PathBuf, sync::Arc};
use swarm_host::{blocking::run_blocking, engine_error::ExecutorError};
use swarm_protocol::{FindNetworkResponse, NetworkView, NodeNetwork};
use swarm_types::{ContainerSpec, NetworkId, TaskId};

#[derive(Debug, thiserror::Error)]
pub enum NetworkSetupError {
    /// The network is not attachable.
    #[error("{0}")]
    Refused(String),
    /// Several networks match.
    #[error("{0}")]
    Ambiguous(String),
    #[error("could not find out whether the cluster has network {network}: {reason}")]
    ManagersUnavailable { network: String, reason: String },
    #[error(transparent)]
    Engine(#[from] ExecutorError),
}

/// The dockerd network that represents a cluster network. It exists while this value lives or a
/// container uses it.
#[derive(Debug)]
pub struct EngineNetwork {
    /// The network's name in dockerd.
    pub name: String,
    _reservation: Reservation,
}

/// The DNS settings of a standalone container. An empty list selects dockerd's default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ContainerDns {
    /// The upstream servers of dockerd's embedded resolver.
    pub servers: Vec<String>,
    pub search: Vec<String>,
    pub options: Vec<String>,
    /// A file to mount as `resolv.conf` in order to bypass the embedded resolver.
    pub file: Option<PathBuf>,
}

/// The kinds of networks with which a standalone container is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NetworkKinds {
    InternalOverlays,
    Overlays,
    /// An overlay, and a network of the engine that has names.
    Mixed,
}

impl Networks {
    /// Sends further requests through `managers`. Triggers a report of all attachments, and a
    /// verification of all connections.
    pub fn on_session_opened(&self, managers: Arc<dyn AttachmentApi>) {
        self.link.send_modify(|link| {
            *link = ManagerLink { managers: Some(managers), session_count: link.session_count + 1 }
        });
        self.session_opened.notify_one();
    }

    /// The networks that this node carries. Empty outside a cluster.
    #[must_use]
    pub fn view(&self) -> NetworkView {
        self.config.borrow().member().map(|member| member.view.clone()).unwrap_or_default()
    }

    /// The DNS servers in the spec of a task of this node, if it sets any.
    #[must_use]
    pub fn name_servers_of(&self, task: TaskId) -> Option<Vec<IpAddr>> {
        self.config.borrow().member()?.name_servers.get(&task).cloned()
    }

    /// Returns the cluster network that a dockerd network represents or recently represented.
    #[must_use]
    pub fn cluster_id_of(&self, engine_id: &str) -> Option<NetworkId> {
        self.driver.state().present_or_removed_network(engine_id)
    }

    /// Removes a dockerd network of this agent if the managers confirm that its cluster network is
    /// gone. Stopped containers would otherwise keep the network and its name.
    pub async fn remove_if_orphaned(&self, engine_id: &str) -> Result<(), NetworkSetupError> {
        let networks = self.engine.observe().await?.networks;
        let observed = networks.into_iter().find(|network| network.id == engine_id);

        // The managers do not know the standalone containers of a node-local network, which may
        // still be serving.
        let evict = observed.as_ref().is_some_and(|observed| !observed.is_node_local);
        if let Some(id) = observed.and_then(|observed| observed.network)
            && matches!(self.find_at_managers(id.as_str()).await, Ok(None))
        {
            self.engine.remove_network(engine_id, &|| false, evict).await?;
        }
        Ok(())
    }

    /// Finds an attachable cluster network by name, id or id prefix. Returns `None` if none matches
    /// or the host is in no cluster.
    ///
    /// This node's config is only the fallback, because it may still hold a network that was just
    /// replaced under its name.
    pub async fn find(&self, name_or_id: &str) -> Result<Option<NodeNetwork>, NetworkSetupError> {
        let found = self.find_at_managers(name_or_id).await;
        if !matches!(found, Err(NetworkSetupError::ManagersUnavailable { .. })) {
            return found;
        }

        match self.view().find_table(name_or_id).map(|table| &table.network) {
            Some(known) if known.attachable => Ok(Some(known.clone())),
            Some(known) => Err(NetworkSetupError::Refused(format!(
                "network {} not manually attachable",
                known.name
            ))),
            None => found,
        }
    }

    async fn find_at_managers(
        &self,
        name_or_id: &str,
    ) -> Result<Option<NodeNetwork>, NetworkSetupError> {
        if matches!(*self.config.borrow(), NetworkConfig::NoCluster) {
            return Ok(None);
        }

        let unavailable = |reason: String| NetworkSetupError::ManagersUnavailable {
            network: name_or_id.to_owned(),
            reason,
        };
        let managers = self.link.borrow().managers.clone();
        let managers = managers
            .ok_or_else(|| unavailable("no manager has accepted this node yet".to_owned()))?;

        match managers.find(name_or_id.to_owned()).await {
            Ok(FindNetworkResponse::Found(network)) => Ok(Some(*network)),
            Ok(FindNetworkResponse::Missing) => Ok(None),
            Ok(FindNetworkResponse::Refused(reason)) => Err(NetworkSetupError::Refused(reason)),
            Ok(FindNetworkResponse::Ambiguous(reason)) => Err(NetworkSetupError::Ambiguous(reason)),
            Ok(FindNetworkResponse::Unavailable(reason))
            | Err(ManagersUnavailable { reason, .. }) => Err(unavailable(reason)),
        }
    }

    /// Creates the network in dockerd unless it exists.
    pub async fn ensure_engine_network(
        &self,
        network: &NodeNetwork,
    ) -> Result<EngineNetwork, NetworkSetupError> {
        // Reserve first, so that the garbage collector cannot remove the network in between.
        let reservation = self.reservations.reserve(network.id);
        Ok(EngineNetwork {
            name: self.engine.ensure_network(network).await?,
            _reservation: reservation,
        })
    }

    /// Returns dockerd's ids of the containers that [`Self::add_mixed_container`] has recorded.
    pub fn mixed_containers(&self) -> BTreeSet<String> {
        self.driver.state().mixed_containers().values().cloned().collect()
    }

    /// Gives the names of the overlays precedence in the container `id`, also in its later runs.
    /// `keys` are the values of `AttachRequest::container` in its endpoints. Forgets the containers
    /// with the ids in `removed`.
    pub async fn add_mixed_container(
        &self,
        id: String,
        keys: Vec<String>,
        removed: BTreeSet<String>,
    ) -> io::Result<()> {
        let driver = self.driver.clone();
        run_blocking(move || {
            driver.state().change_mixed_containers(|containers| {
                containers.retain(|_, known| !removed.contains(known));
                containers.extend(keys.into_iter().map(|key| (key, id.clone())));
            })
        })
        .await?;

        self.driver.redirects.reconcile(None).await;
        Ok(())
    }

    /// Returns the DNS settings for a container on `network`, or `None` if the network has no IPv4
    /// gateway. Fails if the container's `resolv.conf` cannot be written.
    #[expect(clippy::disallowed_methods, reason = "only root writes these directories")]
    pub async fn container_dns(
        &self,
        network: &NodeNetwork,
        spec: &ContainerSpec,
        kinds: NetworkKinds,
    ) -> Result<Option<ContainerDns>, NetworkSetupError> {
        let gateway = network.subnets.iter().map(|subnet| subnet.gateway).find(IpAddr::is_ipv4);
        let Some(gateway) = gateway else { return Ok(None) };

        // Only the embedded resolver knows the names of a bridge, so no file may bypass it. The
        // redirect of such a container answers the names that it would get wrong.
        if kinds == NetworkKinds::Mixed {
            let own = spec.dns_config.clone().unwrap_or_default();
            let servers = vec![gateway.to_string()];
            let dns =
                ContainerDns { servers, search: own.search, options: own.options, file: None };
            return Ok(Some(dns));
        }

        let is_internal = kinds == NetworkKinds::InternalOverlays;
        // A missing file only means that the host contributes no settings.
        let host_file = tokio::fs::read_to_string(RESOLV_CONF).await.unwrap_or_default();
        let resolver =
            resolver(spec, gateway, is_internal, &self.engine.dns_defaults(), &host_file);
        let file = match &resolver.file {
            Some(content) => Some(self.engine.ensure_resolv_conf(content).await?),
            None => None,
        };

        Ok(Some(ContainerDns {
            servers: resolver.servers,
            search: resolver.search,
            options: resolver.options,
            file,
        }))
    }
}
