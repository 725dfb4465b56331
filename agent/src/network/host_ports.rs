//! Ports that a host opens for its own task alone (`mode=host`) when that task is in the routing mesh too.
//!
//! The engine cannot open them: its way into a container is not the one by which a task of the mesh answers. So they are
//! ports of the mesh that only this host has, and only its own task behind them.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};
use swarm_protocol::{NetworkEndpoint, NetworkTable};
use swarm_types::{NodeId, PortConfig, TaskId};

/// Where numbers begin that nobody chose: above those that Linux takes for outgoing connections.
const FIRST_PORT: u32 = 61_000;
/// Numbers for one task.
const PORTS_PER_BLOCK: u32 = 16;
/// Tasks of one host that can have numbers of their own.
const BLOCKS: u32 = 283;

/// The ports of a task that is about to start on `node`, with numbers where none were named. They go with the container and the
/// task's status, by which the managers tell them to whoever opens them.
///
/// The first choice is made from the task's address in the mesh, since of two tasks that start at the same time neither
/// has told its numbers yet.
pub(crate) fn assign_host_ports(
    task: TaskId,
    address: Ipv4Addr,
    node: NodeId,
    mesh: &NetworkTable,
    ports: impl IntoIterator<Item = PortConfig>,
) -> Vec<PortConfig> {
    let neighbours = || mesh.endpoints.values().filter(move |endpoint| endpoint.node == node && endpoint.task != task);
    let known = neighbours().flat_map(|endpoint| &endpoint.host_ports).chain(mesh.services.values().flat_map(|service| &service.ports));
    let mut taken: BTreeSet<u32> = known.filter_map(|port| Some(port.published_port.checked_sub(FIRST_PORT)? / PORTS_PER_BLOCK)).collect();
    // Addresses are given in turn: who has a lower one has chosen before.
    let starting = neighbours().filter(|endpoint| endpoint.host_ports.iter().any(|port| port.published_port == 0));
    let before: BTreeSet<Ipv4Addr> = starting.filter_map(ipv4_of).filter(|other| *other < address).collect();
    for other in before {
        taken.insert(free_block(other, &taken));
    }
    let first = FIRST_PORT + free_block(address, &taken) * PORTS_PER_BLOCK;
    let number = |(index, port): (u32, PortConfig)| {
        let published_port = if port.published_port == 0 { first + index % PORTS_PER_BLOCK } else { port.published_port };
        PortConfig { published_port, ..port }
    };
    (0..).zip(ports).map(number).collect()
}

/// The part of the numbers that is an address's own, or the next one that nobody has.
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
