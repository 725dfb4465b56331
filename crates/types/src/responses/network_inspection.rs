//! Defines the runtime details that `GET /networks/{id}` adds to a network.

use crate::{ApiVersion, Network, Subnet};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

/// Response of `GET /networks/{id}`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkInspection {
    #[serde(flatten)]
    pub network: Network,
    /// The nodes that carry the network. Only such a node reports them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<PeerInfo>,
    /// By service name. Standalone containers are under the empty name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub services: BTreeMap<String, ServiceInfo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<AddressUsage>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerInfo {
    #[serde(rename = "Name")]
    pub name: String,
    #[serde(rename = "IP")]
    pub ip: IpAddr,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceInfo {
    #[serde(rename = "VIP")]
    pub vip: String,
    pub ports: Vec<String>,
    /// Always zero. Docker shows the firewall mark of its load balancer here.
    #[serde(rename = "LocalLBIndex")]
    pub local_lb_index: u32,
    pub tasks: Vec<NetworkTaskInfo>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkTaskInfo {
    pub name: String,
    /// The task id, because an engine's endpoint id is known only on its host.
    #[serde(rename = "EndpointID")]
    pub endpoint_id: String,
    #[serde(rename = "EndpointIP")]
    pub endpoint_ip: String,
    pub info: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressUsage {
    #[serde(rename = "IPAM")]
    pub ipam: IpamStatus,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IpamStatus {
    #[serde(rename = "Subnets")]
    pub subnets: BTreeMap<IpNet, SubnetStatus>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubnetStatus {
    /// Includes the gateway, the network and broadcast addresses, and the reserved addresses.
    #[serde(rename = "IPsInUse")]
    pub ips_in_use: u64,
    /// The free addresses of the allocation range. The count saturates.
    #[serde(rename = "DynamicIPsAvailable")]
    pub dynamic_ips_available: u64,
}

impl AddressUsage {
    /// The first API version that reports the usage.
    pub const SINCE: ApiVersion = ApiVersion::new(1, 52);

    /// `held` are the addresses of tasks, containers and services.
    #[must_use]
    pub fn count(subnets: &[Subnet], held: &[IpAddr]) -> Self {
        let statuses = subnets.iter().map(|subnet| (subnet.subnet, count_subnet(subnet, held)));
        Self { ipam: IpamStatus { subnets: statuses.collect() } }
    }
}

fn count_subnet(subnet: &Subnet, held: &[IpAddr]) -> SubnetStatus {
    let all = subnet.subnet;
    let range = subnet.range.unwrap_or(subnet.subnet);

    let mut used: BTreeSet<IpAddr> = held
        .iter()
        .chain(subnet.reserved.values())
        .copied()
        .filter(|address| all.contains(address))
        .collect();
    used.extend([all.network(), subnet.gateway]);
    // IPv6 has no broadcast address.
    if all.broadcast().is_ipv4() {
        used.insert(all.broadcast());
    }

    let size = 2_u128.saturating_pow(u32::from(range.max_prefix_len() - range.prefix_len()));
    let available = size - used.iter().filter(|address| range.contains(*address)).count() as u128;
    SubnetStatus {
        ips_in_use: used.len() as u64,
        dynamic_ips_available: u64::try_from(available).unwrap_or(u64::MAX),
    }
}
