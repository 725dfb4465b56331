//! The ids, addresses and certificates of the simulated nodes. All derive from the host index.

use crate::system;
use std::time::{Duration, SystemTime};
use swarm_pki::{NodeIdentity, StateIndex};
use swarm_types::{ClusterId, NodeId};

/// Any of the nodes may become a manager.
pub(crate) const NODES: usize = 5;
/// Gives the copy of a host its address. The index before it is the intruder's.
pub(crate) const COPY_ADDRESS_INDEX: usize = NODES + 1;
const DAY: Duration = Duration::from_secs(24 * 3600);

pub(crate) fn cluster_id() -> ClusterId {
    ClusterId::from_random([7; 16])
}

pub(crate) fn node_id(host_index: usize) -> NodeId {
    NodeId::from_random([host_index as u8 + 1; 16])
}

pub(crate) fn host_ip(host_index: usize) -> String {
    format!("10.0.0.{}", host_index + 1)
}

/// The manager's listen address.
pub(crate) fn addr(host_index: usize) -> String {
    format!("{}:2377", host_ip(host_index))
}

pub(crate) fn certificate_expiry_of(address: &str) -> SystemTime {
    let host_index = (0..=COPY_ADDRESS_INDEX)
        .find(|host_index| host_ip(*host_index) == address)
        .expect("only nodes are called");
    certificate_expiry(host_index)
}

/// The certificates expire on different days, so a skewed clock rejects only some of them.
pub(crate) fn certificate_expiry(host_index: usize) -> SystemTime {
    SystemTime::UNIX_EPOCH
        + Duration::from_secs(system::START_TIME)
        + (20 + 16 * host_index as u32) * DAY
}

/// The content of the certificate that the cluster issues to a node in the state `issued_from`.
pub(crate) fn identity(
    host_index: usize,
    role: swarm_pki::Role,
    issued_from: StateIndex,
) -> NodeIdentity {
    let not_before = SystemTime::UNIX_EPOCH + Duration::from_secs(system::START_TIME) - DAY / 24;
    NodeIdentity {
        node_id: node_id(host_index).to_string(),
        role,
        cluster_id: cluster_id().to_string(),
        not_before,
        not_after: certificate_expiry(host_index),
        issuer: vec![],
        issued_from: Some(issued_from),
    }
}
