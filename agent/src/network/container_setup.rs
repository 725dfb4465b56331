//! What somebody needs who makes a container that is no task and is to be on a cluster network: the network at the engine, and how
//! names are resolved there.

use super::{
    Networks, RESOLV_CONF, Told, Wish,
    attachments::{ManagerLink, Managers, Unheard},
    resolver,
};
use crate::executor::ExecutorError;
use std::{
    collections::BTreeMap,
    net::IpAddr,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
};
use swarm_protocol::{FindNetworkResponse, NodeNetwork};
use swarm_types::{ContainerSpec, NetworkId};

/// A container cannot be put on a network.
#[derive(Debug, thiserror::Error)]
pub enum PlaceError {
    /// It is for tasks only.
    #[error("{0}")]
    Refused(String),
    /// Several are meant.
    #[error("{0}")]
    Ambiguous(String),
    /// No manager tells whether there is such a network.
    #[error("could not find out whether the cluster has network {network}: {why}")]
    Unheard {
        /// What was asked for.
        network: String,
        /// Why.
        why: String,
    },
    /// The engine does not do its part.
    #[error(transparent)]
    Engine(#[from] ExecutorError),
}

/// A network as the engine has it, for as long as this is kept, and after that as long as a container is on it.
#[derive(Debug)]
pub struct Ground {
    /// The engine's name of it.
    pub name: String,
    _reserved: Reservation,
}

/// How a container resolves names; empty lists are the engine's own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resolving {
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
    pub fn accepted_by(&self, managers: Arc<dyn Managers>) {
        self.link.send_modify(|link| *link = ManagerLink { managers: Some(managers), accepted: link.accepted + 1 });
    }

    /// The cluster network that is meant by a name, an id or the beginning of one, if containers may be on it; `None` if the cluster has
    /// none like that, or this host is in none.
    ///
    /// # Errors
    /// [`PlaceError`].
    pub async fn find(&self, asked: &str) -> Result<Option<NodeNetwork>, PlaceError> {
        if let Some(known) = known(&self.told.borrow(), asked) {
            return match known.attachable {
                true => Ok(Some(known)),
                false => Err(PlaceError::Refused(format!("network {} not manually attachable", known.name))),
            };
        }
        if matches!(*self.told.borrow(), Told::Outside) {
            return Ok(None);
        }
        let unheard = |why: String| PlaceError::Unheard { network: asked.to_owned(), why };
        let managers = self.link.borrow().managers.clone();
        let managers = managers.ok_or_else(|| unheard("no manager has accepted this node yet".to_owned()))?;
        match managers.find(asked.to_owned()).await {
            Ok(FindNetworkResponse::Found(network)) => Ok(Some(*network)),
            Ok(FindNetworkResponse::Missing) => Ok(None),
            Ok(FindNetworkResponse::Refused(why)) => Err(PlaceError::Refused(why)),
            Ok(FindNetworkResponse::Ambiguous(why)) => Err(PlaceError::Ambiguous(why)),
            Ok(FindNetworkResponse::Unavailable(why)) | Err(Unheard { why, .. }) => Err(unheard(why)),
        }
    }

    /// Makes sure that the engine has a network.
    ///
    /// # Errors
    /// [`PlaceError::Engine`].
    pub async fn ensure_ground(&self, network: &NodeNetwork) -> Result<Ground, PlaceError> {
        // First: what is reserved is not taken away any more.
        let reserved = self.reserved.take(network.id);
        Ok(Ground { name: self.engine.ensure_network(network).await?, _reserved: reserved })
    }

    /// How a container on this network resolves names, that asks for `spec`. `None` on networks without an address for it.
    ///
    /// # Errors
    /// [`PlaceError::Engine`] when its file cannot be written.
    pub async fn resolving(&self, network: &NodeNetwork, spec: &ContainerSpec) -> Result<Option<Resolving>, PlaceError> {
        let gateway = network.subnets.iter().map(|subnet| subnet.gateway).find(IpAddr::is_ipv4);
        let Some(gateway) = gateway else { return Ok(None) };
        // Without the file there is nothing that it adds.
        let host_file = tokio::fs::read_to_string(RESOLV_CONF).await.unwrap_or_default();
        let resolver = resolver(spec, gateway, &host_file);
        let file = match &resolver.file {
            Some(content) => Some(self.engine.ensure_resolv_conf(content).await?),
            None => None,
        };
        Ok(Some(Resolving { servers: resolver.servers, search: resolver.search, options: resolver.options, file }))
    }
}

/// The network among those that this host has been told of.
fn known(told: &Told, asked: &str) -> Option<NodeNetwork> {
    let tables = &told.member()?.view.tables;
    let by_id = NetworkId::parse(asked).ok().and_then(|id| tables.get(&id));
    let table = by_id.or_else(|| tables.values().find(|table| table.network.name == asked))?;
    Some(table.network.clone())
}

/// The name and id under which a container of this host is known, with what else it asks for, as the option that goes with it.
#[must_use]
pub fn option_of(wish: &Wish) -> String {
    serde_json::to_string(wish).expect("a wish is plain JSON")
}

/// Networks that containers are being made on, and how many.
#[derive(Debug, Clone, Default)]
pub(super) struct Reserved(Arc<Mutex<BTreeMap<NetworkId, usize>>>);

impl Reserved {
    fn take(&self, network: NetworkId) -> Reservation {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(network).or_default() += 1;
        Reservation { all: self.clone(), network }
    }

    /// Whether somebody is making a container on it.
    pub(super) fn has(&self, network: NetworkId) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).contains_key(&network)
    }
}

#[derive(Debug)]
struct Reservation {
    all: Reserved,
    network: NetworkId,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut all = self.all.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = all.get_mut(&self.network) {
            *count -= 1;
            if *count == 0 {
                all.remove(&self.network);
            }
        }
    }
}
