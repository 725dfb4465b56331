//! Assigns port numbers to the `mode=host` ports of a task that is also in the routing mesh.
//!
//! dockerd cannot publish these ports, because the task sends its replies through the ingress
//! network and not through dockerd's bridge. They become mesh ports that exist only on this host
//! and have this task as their only backend.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};
use swarm_protocol::{NetworkEndpoint, NetworkTable};
use swarm_types::{NodeId, PortConfig, TaskId};

/// Above Linux's ephemeral port range.
const FIRST_PORT: u32 = 61_000;
const PORTS_PER_BLOCK: u32 = 16;
/// The number of blocks that fit below port 65536. Each task gets one block.
const BLOCKS: u32 = 283;

/// Fills in the unspecified port numbers of a task that is about to start on `node`. The numbers
/// travel with the container into the task's status, and return to the dataplane in the network
/// table.
///
/// The preferred block derives from the task's ingress address, because tasks that start
/// concurrently have not reported their ports yet.
pub fn assign_host_ports(
    task: TaskId,
    address: Ipv4Addr,
    node: NodeId,
    mesh: &NetworkTable,
    ports: impl IntoIterator<Item = PortConfig>,
) -> Vec<PortConfig> {
    let neighbours = || {
        mesh.endpoints
            .values()
            .filter(move |endpoint| endpoint.node == node && endpoint.task != task)
    };
    let known = neighbours()
        .flat_map(|endpoint| &endpoint.host_ports)
        .chain(mesh.services.values().flat_map(|service| &service.ports));
    let mut taken: BTreeSet<u32> = known
        .filter_map(|port| Some(port.published_port.checked_sub(FIRST_PORT)? / PORTS_PER_BLOCK))
        .collect();

    // Addresses are allocated in ascending order, so tasks with lower addresses choose first.
    let starting = neighbours()
        .filter(|endpoint| endpoint.host_ports.iter().any(|port| port.published_port == 0));
    let before: BTreeSet<Ipv4Addr> =
        starting.filter_map(ipv4_of).filter(|other| *other < address).collect();
    for other in before {
        taken.insert(free_block(other, &taken));
    }

    let first = FIRST_PORT + free_block(address, &taken) * PORTS_PER_BLOCK;
    let number = |(index, port): (u32, PortConfig)| {
        let published_port = if port.published_port == 0 {
            first + index % PORTS_PER_BLOCK
        } else {
            port.published_port
        };
        PortConfig { published_port, ..port }
    };
    (0..).zip(ports).map(number).collect()
}

/// Returns the preferred block of an address, or the next free one.
fn free_block(address: Ipv4Addr, taken: &BTreeSet<u32>) -> u32 {
    let own = u32::from(address) % BLOCKS;
    (own..BLOCKS).chain(0..own).find(|block| !taken.contains(block)).unwrap_or(own)
}

fn ipv4_of(endpoint: &Arc<NetworkEndpoint>) -> Option<Ipv4Addr> {
    endpoint.addresses.iter().find_map(|address| match address {
        IpAddr::V4(address) => Some(*address),
        IpAddr::V6(_) => None,
    })
}

#[cfg(test)]
mod tests;
