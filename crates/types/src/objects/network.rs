//! Defines cluster networks in both API forms: that of `/networks`, and that of a task's
//! attachments.

use crate::{Labels, NetworkId, Timestamp, Version, is_default};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr};

/// The network option that encrypts traffic between hosts. Its value is ignored.
pub const OPTION_ENCRYPTED: &str = "encrypted";
/// The network option that sets the underlay MTU in bytes.
pub const OPTION_MTU: &str = "com.docker.network.driver.mtu";
/// The network option that fixes the VNIs, as a comma-separated list.
pub const OPTION_VXLAN_IDS: &str = "com.docker.network.driver.overlay.vxlanid_list";
/// The largest VNI of a network. The next two are reserved for the reverse proxy and for the
/// routing mesh.
pub const VXLAN_ID_MAX: u32 = (1 << 24) - 3;
/// An option of the ingress network. With `false`, tasks see the address of the entry node instead
/// of the client's, as in Docker.
pub const OPTION_PRESERVE_CLIENT_IP: &str = "preserve-client-ip";
/// The networks that every engine has. A task can use them without a cluster network.
pub const ENGINE_NETWORKS: [&str; 3] = ["bridge", "host", "none"];
/// Marks the engine's predefined networks. Other networks may not have this label.
pub const LABEL_PREDEFINED: &str = "com.docker.swarm.predefined";
pub const DRIVER_OVERLAY: &str = "overlay";
pub const SCOPE_SWARM: &str = "swarm";

/// Whether the address of a host is outside the ranges for private networks. Those include
/// 100.64.0.0/10, which carriers and VPNs use.
#[must_use]
pub fn is_public_address(address: IpAddr) -> bool {
    let is_private = match address {
        IpAddr::V4(address) => {
            address.is_private()
                || address.is_link_local()
                || matches!(address.octets(), [100, 64..128, ..])
        }
        IpAddr::V6(address) => address.is_unique_local() || address.is_unicast_link_local(),
    };
    !is_private && !address.is_loopback()
}

/// A network as `GET /networks/{id}` shows it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Network {
    /// Unique among cluster networks, ignoring case.
    pub name: String,
    /// A [`NetworkId`] for cluster networks, or 64 hexadecimal digits for local networks.
    pub id: String,
    pub created: Timestamp,
    /// `swarm`, `local` or `global`.
    pub scope: String,
    pub driver: String,
    #[serde(rename = "EnableIPv4")]
    pub enable_ipv4: bool,
    #[serde(rename = "EnableIPv6")]
    pub enable_ipv6: bool,
    #[serde(rename = "IPAM")]
    pub ipam: Ipam,
    /// The network has no route out of the cluster.
    pub internal: bool,
    /// Standalone containers may attach.
    pub attachable: bool,
    /// The network carries the routing mesh.
    pub ingress: bool,
    /// The config-only network from which each host takes the settings.
    pub config_from: ConfigSource,
    /// Always false for cluster networks.
    pub config_only: bool,
    /// The local containers on the network, by id. Null for cluster networks.
    pub containers: Option<BTreeMap<String, serde_json::Value>>,
    #[serde(deserialize_with = "null_is_empty")]
    pub options: BTreeMap<String, String>,
    #[serde(deserialize_with = "null_is_empty")]
    pub labels: Labels,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConfigSource {
    pub network: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Ipam {
    pub driver: String,
    pub options: Option<BTreeMap<String, String>>,
    pub config: Vec<IpamConfig>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IpamConfig {
    /// In CIDR form.
    #[serde(rename = "Subnet", skip_serializing_if = "String::is_empty")]
    pub subnet: String,
    /// The allocation range in CIDR form. Empty means the whole subnet.
    #[serde(rename = "IPRange", skip_serializing_if = "String::is_empty")]
    pub ip_range: String,
    /// Empty means the first host address of the subnet.
    #[serde(rename = "Gateway", skip_serializing_if = "String::is_empty")]
    pub gateway: String,
    /// Reserved addresses by name. They are never allocated.
    #[serde(rename = "AuxiliaryAddresses", skip_serializing_if = "BTreeMap::is_empty")]
    pub auxiliary_addresses: BTreeMap<String, String>,
}

/// Body of `POST /networks/create`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkCreate {
    pub name: String,
    /// Obsolete: names are always unique.
    #[serde(skip_serializing_if = "is_default")]
    pub check_duplicate: bool,
    /// Empty is `bridge`.
    pub driver: String,
    /// Empty means the driver's default scope.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub scope: String,
    /// `None` is true.
    #[serde(rename = "EnableIPv4", skip_serializing_if = "Option::is_none")]
    pub enable_ipv4: Option<bool>,
    /// `None` is false.
    #[serde(rename = "EnableIPv6", skip_serializing_if = "Option::is_none")]
    pub enable_ipv6: Option<bool>,
    /// With `None`, the allocator chooses the subnets.
    #[serde(rename = "IPAM", skip_serializing_if = "Option::is_none")]
    pub ipam: Option<Ipam>,
    pub internal: bool,
    pub attachable: bool,
    pub ingress: bool,
    /// Only for local networks.
    pub config_only: bool,
    /// Not for overlay networks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config_from: Option<ConfigSource>,
    #[serde(deserialize_with = "null_is_empty")]
    pub options: BTreeMap<String, String>,
    #[serde(deserialize_with = "null_is_empty")]
    pub labels: Labels,
}

/// Response of `POST /networks/create`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkCreated {
    pub id: String,
    pub warning: String,
}

/// A cluster network as a task's attachment shows it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AttachedNetwork {
    #[serde(rename = "ID")]
    pub id: NetworkId,
    pub version: Version,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    pub spec: NetworkSpec,
    pub driver_state: NetworkDriver,
    #[serde(rename = "IPAMOptions")]
    pub ipam_options: IpamOptions,
}

/// The requested configuration of a network, in the form that the cluster stores.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkSpec {
    pub name: String,
    pub labels: Labels,
    pub driver_configuration: NetworkDriver,
    #[serde(rename = "IPv6Enabled", skip_serializing_if = "is_default")]
    pub ipv6_enabled: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub internal: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub attachable: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub ingress: bool,
    #[serde(rename = "IPAMOptions")]
    pub ipam_options: IpamOptions,
    #[serde(skip_serializing_if = "is_default")]
    pub config_from: ConfigSource,
    pub scope: String,
}

impl NetworkSpec {
    /// Whether each engine implements the network with a driver of its own, such as macvlan. The
    /// managers then allocate nothing.
    #[must_use]
    pub fn is_node_local(&self) -> bool {
        !matches!(self.driver_configuration.name.as_str(), "" | DRIVER_OVERLAY)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkDriver {
    pub name: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IpamOptions {
    pub driver: NetworkDriver,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub configs: Vec<IpamConfig>,
}

/// A parsed subnet of a cluster network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subnet {
    /// The addresses of the network; host bits are zero.
    pub subnet: ipnet::IpNet,
    /// The address of the router and DNS server. It is the same on every node.
    pub gateway: std::net::IpAddr,
    /// The allocation range. `None` means the whole subnet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub range: Option<ipnet::IpNet>,
    /// Reserved addresses by name. They are never allocated.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reserved: BTreeMap<String, std::net::IpAddr>,
}

impl Subnet {
    #[must_use]
    pub fn to_api(&self) -> IpamConfig {
        IpamConfig {
            subnet: self.subnet.to_string(),
            ip_range: self.range.map(|r| r.to_string()).unwrap_or_default(),
            gateway: self.gateway.to_string(),
            auxiliary_addresses: self
                .reserved
                .iter()
                .map(|(name, ip)| (name.clone(), ip.to_string()))
                .collect(),
        }
    }
}

fn null_is_empty<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

crate::schema::inline_schema!(NetworkCreate: {"type": "object", "description": "The body of Docker's `POST /networks/create`."});
