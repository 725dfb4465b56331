//! Lists the exclusive resources that an object holds: ingress ports and addresses.

use crate::{Service, Task};
use std::net::IpAddr;
use swarm_types::{NetworkId, PortProtocol, PublishMode};

/// Returns the service's ingress ports that already have a number.
pub(crate) fn ports(service: &Service) -> impl Iterator<Item = (PortProtocol, u32)> {
    let ingress = service
        .endpoint
        .ports
        .iter()
        .filter(|p| p.publish_mode == PublishMode::Ingress && p.published_port != 0);
    ingress.map(|p| (p.protocol, p.published_port))
}

/// A task holds its addresses until it ends.
pub(crate) fn is_holding(task: &Task) -> bool {
    !task.attachments.is_empty() && !task.status.state.is_terminal()
}

pub(crate) fn addresses(task: &Task) -> impl Iterator<Item = (NetworkId, IpAddr)> {
    let held = if is_holding(task) { task.attachments.as_slice() } else { &[] };
    held.iter().flat_map(|a| a.addresses.iter().map(|net| (a.network, net.addr())))
}
