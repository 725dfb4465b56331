//! Lists the subnets that cluster networks should avoid.

use crate::is_driver_name;
use ipnet::IpNet;
use std::net::IpAddr;
use swarm_dataplane::observe_host_routes;
use swarm_host::blocking::run_blocking;
use swarm_types::error_chain::chain;

/// A route up to this prefix length, such as 10.0.0.0/8, only says where the rest of the world is.
const SUMMARY_ROUTE_BITS: u8 = 8;

/// Returns the subnets that the host routes, merged and with IPv4 first.
pub async fn observe_host_subnets() -> Result<Vec<IpNet>, String> {
    let routes = run_blocking(observe_host_routes).await.map_err(|error| chain(&error))?;

    let subnets: Vec<IpNet> = routes
        .into_iter()
        .filter(|(_, device)| !device.as_deref().is_some_and(is_for_containers))
        .map(|(subnet, _)| subnet)
        .filter(|subnet| subnet.prefix_len() > SUMMARY_ROUTE_BITS && is_routable(&subnet.addr()))
        .collect();
    Ok(IpNet::aggregate(&subnets))
}

/// The devices of the engine and of agents come and go with containers. A report of each change
/// would be a write.
pub fn is_for_containers(device: &str) -> bool {
    let is_default_bridge = ["docker0", "docker_gwbridge"].contains(&device);
    let is_network_bridge = device
        .strip_prefix("br-")
        .is_some_and(|id| id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit()));
    let is_agent_device = device.get(..8).is_some_and(is_driver_name);

    is_default_bridge || is_network_bridge || is_agent_device
}

pub fn is_routable(address: &IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => !address.is_loopback() && !address.is_link_local(),
        IpAddr::V6(address) => !address.is_loopback() && !address.is_unicast_link_local(),
    }
}
