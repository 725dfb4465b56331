//! What somebody needs who makes a container that is no task and is to be on a cluster network: the network at the engine, and how
//! names are resolved there.

use super::{
    NetworkConfig, Networks, RESOLV_CONF,
    attachments::{AttachmentApi, ManagerLink, ManagersUnavailable},
    reservations::Reservation,
    resolver,
};
use crate::executor::ExecutorError;
use std::{net::IpAddr, path::PathBuf, sync::Arc};
use swarm_protocol::{FindNetworkResponse, NodeNetwork};
use swarm_types::{ContainerSpec, NetworkId};

/// A container cannot be put on a network.
#[derive(Debug, thiserror::Error)]
pub enum NetworkSetupError {
    /// It is for tasks only.
    #[error("{0}")]
    Refused(String),
    /// Several are meant.
    #[error("{0}")]
    Ambiguous(String),
    /// No manager tells whether there is such a network.
    #[error("could not find out whether the cluster has network {network}: {reason}")]
    ManagersUnavailable {
        /// What was asked for.
        network: String,
        /// Why.
        reason: String,
    },
    /// The engine does not do its part.
    #[error(transparent)]
    Engine(#[from] ExecutorError),
}

/// A network as the engine has it, for as long as this is kept, and after that as long as a container is on it.
#[derive(Debug)]
pub struct EngineNetwork {
    /// The engine's name of it.
    pub name: String,
    _reservation: Reservation,
}

/// How a container resolves names; empty lists are the engine's own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ContainerDns {
    /// The servers that the engine's resolver asks.
    pub servers: Vec<String>,
    /// Domains to look in.
    pub search: Vec<String>,
    /// Options.
    pub options: Vec<String>,
    /// The file that is to be its `resolv.conf`, where the engine's would not do.
    pub file: Option<PathBuf>,
}

impl Networks {
    /// A manager has accepted this node; these are to be asked from now on.
    pub fn on_session_opened(&self, managers: Arc<dyn AttachmentApi>) {
        self.link.send_modify(|link| *link = ManagerLink { managers: Some(managers), session_count: link.session_count + 1 });
    }

    /// The cluster network that is meant by a name, an id or the beginning of one, if containers may be on it; `None` if the cluster has
    /// none like that, or this host is in none.
    ///
    /// # Errors
    /// [`PlaceError`].
    pub async fn find(&self, name_or_id: &str) -> Result<Option<NodeNetwork>, NetworkSetupError> {
        if let Some(known) = find_in_config(&self.config.borrow(), name_or_id) {
            return match known.attachable {
                true => Ok(Some(known)),
                false => Err(NetworkSetupError::Refused(format!("network {} not manually attachable", known.name))),
            };
        }
        if matches!(*self.config.borrow(), NetworkConfig::NoCluster) {
            return Ok(None);
        }
        let unavailable = |reason: String| NetworkSetupError::ManagersUnavailable { network: name_or_id.to_owned(), reason };
        let managers = self.link.borrow().managers.clone();
        let managers = managers.ok_or_else(|| unavailable("no manager has accepted this node yet".to_owned()))?;
        match managers.find(name_or_id.to_owned()).await {
            Ok(FindNetworkResponse::Found(network)) => Ok(Some(*network)),
            Ok(FindNetworkResponse::Missing) => Ok(None),
            Ok(FindNetworkResponse::Refused(reason)) => Err(NetworkSetupError::Refused(reason)),
            Ok(FindNetworkResponse::Ambiguous(reason)) => Err(NetworkSetupError::Ambiguous(reason)),
            Ok(FindNetworkResponse::Unavailable(reason)) | Err(ManagersUnavailable { reason, .. }) => Err(unavailable(reason)),
        }
    }

    /// Makes sure that the engine has a network.
    ///
    /// # Errors
    /// [`PlaceError::Engine`].
    pub async fn ensure_engine_network(&self, network: &NodeNetwork) -> Result<EngineNetwork, NetworkSetupError> {
        // First: what is reserved is not taken away any more.
        let reservation = self.reservations.reserve(network.id);
        Ok(EngineNetwork { name: self.engine.ensure_network(network).await?, _reservation: reservation })
    }

    /// How a container on this network resolves names, that asks for `spec`. `None` on networks without an address for it.
    ///
    /// # Errors
    /// [`PlaceError::Engine`] when its file cannot be written.
    pub async fn container_dns(&self, network: &NodeNetwork, spec: &ContainerSpec) -> Result<Option<ContainerDns>, NetworkSetupError> {
        let gateway = network.subnets.iter().map(|subnet| subnet.gateway).find(IpAddr::is_ipv4);
        let Some(gateway) = gateway else { return Ok(None) };
        // Without the file there is nothing that it adds.
        let host_file = tokio::fs::read_to_string(RESOLV_CONF).await.unwrap_or_default();
        let resolver = resolver(spec, gateway, &host_file);
        let file = match &resolver.file {
            Some(content) => Some(self.engine.ensure_resolv_conf(content).await?),
            None => None,
        };
        Ok(Some(ContainerDns { servers: resolver.servers, search: resolver.search, options: resolver.options, file }))
    }
}

/// The network among those that this host has been told of.
fn find_in_config(config: &NetworkConfig, name_or_id: &str) -> Option<NodeNetwork> {
    let tables = &config.member()?.view.tables;
    let by_id = NetworkId::parse(name_or_id).ok().and_then(|id| tables.get(&id));
    let table = by_id.or_else(|| tables.values().find(|table| table.network.name == name_or_id))?;
    Some(table.network.clone())
}
