//! Maps backing networks to cluster networks.
//!
//! A *backing network* is the engine network that implements a cluster network on this host.
//! Clients never see it. It can outlive its cluster network, so it never decides what a name means.

use super::NetworkApi;
use crate::http::status::ApiError;
use bytes::Bytes;
use http::StatusCode;
use serde_json::Value;
use swarm_engine_api::decode_value;
use swarm_host::backing_name::BackingName;
use swarm_network::{LABEL_NODE_LOCAL, Networks, OPTION_NETWORK};
use swarm_types::{Network, SCOPE_SWARM, error_chain::chain};

pub(crate) const BACKING_NETWORK_LABEL: &str = "com.docker.swarm.network";

#[derive(Debug, Clone)]
pub(crate) struct BackingNetwork {
    pub(crate) engine_id: String,
    pub(crate) engine_name: String,
    pub cluster_id: String,
    /// A node-local network with the settings of this host. The node has no table for it.
    pub(crate) node_local: Option<Network>,
}

impl BackingNetwork {
    /// Returns `None` for a local network. Accepts the backing networks of other agents on the same
    /// engine.
    pub(crate) fn of(network: &Value) -> Option<Self> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let engine_name = text(&network["Name"]);
        let config_from = text(&network["ConfigFrom"]["Network"]);

        let (cluster_id, node_local) = match BackingName::of_configured(&engine_name, &config_from)
        {
            Some(name) => (name.id.to_string(), Some(describe_configured(network, name))),
            None => (network["Options"][OPTION_NETWORK].as_str()?.to_owned(), read_label(network)),
        };

        Some(Self { engine_id: text(&network["Id"]), engine_name, cluster_id, node_local })
    }
}

/// All settings of such a network come from the engine.
fn describe_configured(network: &Value, name: BackingName<'_>) -> Network {
    Network {
        name: name.name.to_owned(),
        id: name.id.to_string(),
        scope: SCOPE_SWARM.to_owned(),
        // An engine before 28 does not show it.
        enable_ipv4: network["EnableIPv4"] != false,
        containers: None,
        ..decode_value(network.clone()).unwrap_or_default()
    }
}

fn read_label(network: &Value) -> Option<Network> {
    let described = serde_json::from_str(network["Labels"][LABEL_NODE_LOCAL].as_str()?).ok()?;
    let ipam = decode_value(network["IPAM"].clone()).unwrap_or_default();
    Some(Network { ipam, ..described })
}

#[derive(Debug, Default)]
pub(crate) struct BackingNetworks {
    pub(crate) listed: Vec<BackingNetwork>,
    /// Also knows the networks that the engine has removed.
    pub networks: Option<Networks>,
}

impl BackingNetworks {
    pub(crate) fn node_local(&self) -> impl Iterator<Item = &Network> {
        self.listed.iter().filter_map(|network| network.node_local.as_ref())
    }

    /// Finds a node-local network by name, or else by id prefix.
    pub(crate) fn find_node_local(&self, reference: &str) -> Option<&Network> {
        let named = self
            .node_local()
            .filter(|network| network.name == reference)
            .max_by_key(|network| network.created);
        named.or_else(|| self.node_local().find(|network| network.id.starts_with(reference)))
    }

    pub(crate) fn cluster_id(&self, engine_id: &str) -> Option<String> {
        let listed = self
            .listed
            .iter()
            .find(|network| network.engine_id == engine_id)
            .map(|network| network.cluster_id.clone());
        listed.or_else(|| Some(self.networks.as_ref()?.cluster_id_of(engine_id)?.to_string()))
    }
}

impl NetworkApi {
    pub(crate) async fn backing_networks(&self) -> Result<BackingNetworks, ApiError> {
        let listed = self.engine_networks().await?.iter().filter_map(BackingNetwork::of).collect();
        Ok(BackingNetworks { listed, networks: self.networks.clone() })
    }

    pub(crate) async fn engine_networks(&self) -> Result<Vec<Value>, ApiError> {
        let response = self.engine.list_networks().response().await?;
        read_list(&response.body)
    }

    /// Frees the name that a removed cluster network still has in the engine. That fails while a
    /// task is stopping on the network.
    pub(crate) async fn remove_if_orphaned(&self, backing: &BackingNetwork) {
        if let Some(networks) = &self.networks
            && let Err(error) = networks.remove_if_orphaned(&backing.engine_id).await
        {
            tracing::info!(
                network = backing.engine_name,
                error = %chain(&error),
                "could not remove the engine's copy of a network"
            );
        }
    }
}

/// Whether clients do not see this network of the engine.
pub(crate) fn is_hidden_network(network: &Value) -> bool {
    is_of_docker_swarm(network) || BackingNetwork::of(network).is_some()
}

/// Whether a network of the engine belongs to dockerd's own swarm. During an adoption a cluster
/// network has the same name.
fn is_of_docker_swarm(network: &Value) -> bool {
    network["Scope"] == SCOPE_SWARM
}

/// Strips the suffix that a backing network gets if its name is taken. The name of a cluster
/// network has no dot.
pub(crate) fn cluster_name(engine_name: &str) -> &str {
    engine_name.split_once('.').map_or(engine_name, |(name, _)| name)
}

pub(crate) fn read_list(body: &Bytes) -> Result<Vec<Value>, ApiError> {
    let unreadable = |error| {
        ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("a list of networks cannot be read: {error}"),
        )
    };
    let list: Option<Vec<Value>> = serde_json::from_slice(body).map_err(unreadable)?;
    Ok(list.unwrap_or_default())
}
