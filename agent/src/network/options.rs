//! The driver options through which dockerd passes cluster data to the network driver.

use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// Option of the engine's networks: the id of the cluster network behind one.
pub(crate) const OPTION_NETWORK: &str = "swarm.network";
/// Option of a container's attachment: its IPv4 address with the length of the prefix.
pub(crate) const OPTION_ADDRESS: &str = "swarm.address";
/// The same for its IPv6 address, on networks that have such.
pub(crate) const OPTION_ADDRESS_IPV6: &str = "swarm.address.ipv6";

/// The same of a container that is no task: what it asks for, as JSON.
pub(crate) const OPTION_CONTAINER: &str = "swarm.container";

/// What a container asks for on a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AttachRequest {
    /// Tells the container from all others of this host.
    pub container: String,
    /// Its name.
    pub name: String,
    /// Further names on this network.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// Addresses that it wants; none are chosen.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
    /// Who answers names that are not of the cluster; none is as the host has it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<IpAddr>,
}

impl AttachRequest {
    /// Encodes the request as the value of the endpoint's `swarm.container` option.
    #[must_use]
    pub fn to_option(&self) -> String {
        serde_json::to_string(self).expect("the request serializes to JSON")
    }
}
