//! Records the allocations of one pass until its batch stores them.

use super::quarantine::QuarantineList;
use crate::slots::SlotKey;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};
use swarm_state::{Attachment, Change, Object, State};
use swarm_types::{NetworkId, PortProtocol, ServiceId, TaskId};

/// The addresses and ports that one pass has allocated in addition to those in the state.
#[derive(Debug, Default)]
pub(crate) struct Allocations {
    pub(crate) addresses: BTreeSet<(NetworkId, IpAddr)>,
    pub(crate) ports: BTreeSet<(PortProtocol, u32)>,
    pub(crate) cursors: BTreeMap<NetworkId, Vec<IpAddr>>,
    /// The new quarantine list of each network whose stored list is incomplete.
    pub(crate) quarantined: BTreeMap<NetworkId, QuarantineList>,
    /// The networks without a free address, each with its error message.
    pub(crate) exhausted: BTreeMap<NetworkId, String>,
    pub(crate) handovers: BTreeMap<(ServiceId, SlotKey), AddressHandover>,
}

/// Lets a task be placed without addresses, because it can take those of its predecessor on a node
/// that is down.
#[derive(Debug)]
pub(crate) struct AddressHandover {
    pub(crate) predecessor: TaskId,
    pub(crate) successor: TaskId,
    /// All attachments of the successor, in case no address is free.
    pub(crate) attachments: Vec<Attachment>,
}

/// Returns the changes that store the new cursors and quarantine lists.
pub(crate) fn network_changes(state: &State, allocations: &Allocations) -> Vec<Change> {
    let networks: BTreeSet<NetworkId> =
        allocations.cursors.keys().chain(allocations.quarantined.keys()).copied().collect();

    let changed = networks.into_iter().filter_map(|id| {
        let stored = state.network(id)?;
        let mut network = (**stored).clone();
        if let Some(cursors) = allocations.cursors.get(&id) {
            network.cursors.clone_from(cursors);
        }
        if let Some(quarantined) = allocations.quarantined.get(&id) {
            network.quarantined.clone_from(quarantined);
        }

        if network == **stored {
            None
        } else {
            Some(Change::update(Object::Network(Arc::new(network))))
        }
    });
    changed.collect()
}
