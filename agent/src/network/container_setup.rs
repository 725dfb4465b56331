//! Prepares a cluster network for a standalone container: finds the network, creates it in dockerd and derives the DNS settings.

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

/// The dockerd network that represents a cluster network. It exists while this value lives or a container uses it.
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

impl Networks {
    /// Sends further requests through `managers` and triggers a report of all attachments.
    pub fn on_session_opened(&self, managers: Arc<dyn AttachmentApi>) {
        self.link.send_modify(|link| *link = ManagerLink { managers: Some(managers), session_count: link.session_count + 1 });
    }

    /// Finds an attachable cluster network by name, id or id prefix. Returns `None` if none matches or the host is in no cluster.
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

    /// Creates the network in dockerd unless it exists.
    pub async fn ensure_engine_network(&self, network: &NodeNetwork) -> Result<EngineNetwork, NetworkSetupError> {
        // Reserve first, so that the garbage collector cannot remove the network in between.
        let reservation = self.reservations.reserve(network.id);
        Ok(EngineNetwork { name: self.engine.ensure_network(network).await?, _reservation: reservation })
    }

    /// Returns the DNS settings for a container on `network`, or `None` if the network has no IPv4 gateway. Fails if the container's
    /// `resolv.conf` cannot be written.
    pub async fn container_dns(&self, network: &NodeNetwork, spec: &ContainerSpec) -> Result<Option<ContainerDns>, NetworkSetupError> {
        let gateway = network.subnets.iter().map(|subnet| subnet.gateway).find(IpAddr::is_ipv4);
        let Some(gateway) = gateway else { return Ok(None) };
        // A missing file only means that the host contributes no settings.
        let host_file = tokio::fs::read_to_string(RESOLV_CONF).await.unwrap_or_default();
        let resolver = resolver(spec, gateway, &host_file);
        let file = match &resolver.file {
            Some(content) => Some(self.engine.ensure_resolv_conf(content).await?),
            None => None,
        };
        Ok(Some(ContainerDns { servers: resolver.servers, search: resolver.search, options: resolver.options, file }))
    }
}

fn find_in_config(config: &NetworkConfig, name_or_id: &str) -> Option<NodeNetwork> {
    let tables = &config.member()?.view.tables;
    let by_id = NetworkId::parse(name_or_id).ok().and_then(|id| tables.get(&id));
    let table = by_id.or_else(|| tables.values().find(|table| table.network.name == name_or_id))?;
    Some(table.network.clone())
}
