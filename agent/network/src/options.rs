//! The driver options through which dockerd passes cluster data to the network driver.

use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// Network option: the id of the cluster network that an engine network represents.
pub const OPTION_NETWORK: &str = "swarm.network";
/// Label of the engine network of a node-local network: the cluster network with the settings of
/// this host, as JSON.
pub const LABEL_NODE_LOCAL: &str = "com.docker.swarm.network.node-local";
/// Label of a standalone container: the gateway that the agent set as its DNS server. It outlives
/// the container's endpoints.
pub const LABEL_RESOLVER: &str = "com.docker.swarm.network.resolver";
/// Endpoint option of a task: its IPv4 address in CIDR notation. The assignment overrides it.
pub const OPTION_ADDRESS: &str = "swarm.address";
/// Endpoint option of a task: its IPv6 address in CIDR notation, if the network has IPv6.
pub const OPTION_ADDRESS_IPV6: &str = "swarm.address.ipv6";
/// Endpoint option of a task: its id.
pub const OPTION_TASK: &str = "swarm.task";

/// Endpoint option of a standalone container: its [`AttachRequest`] as JSON.
pub const OPTION_CONTAINER: &str = "swarm.container";

/// The settings that a standalone container requests on a cluster network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AttachRequest {
    /// Identifies the container on this host.
    pub container: String,
    pub name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// Static addresses. If this is empty, the managers choose.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
    /// Upstream DNS servers. If this is empty, the host's servers are used.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<IpAddr>,
    /// Resolves like an alias. Empty if the engine chooses it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    /// The address that must serve the cluster's names to the container: the gateway that it got at
    /// its creation, or else the embedded resolver.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resolver: Option<IpAddr>,
}

impl AttachRequest {
    /// Encodes the request as the value of the endpoint's `swarm.container` option.
    #[must_use]
    pub fn to_option(&self) -> String {
        serde_json::to_string(self).expect("the request serializes to JSON")
    }
}
