//! Records the allocations of one pass until its batch stores them.

use super::quarantine::QuarantineList;
use crate::slots::SlotKey;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};
use swarm_state::{Attachment, Change, Key, Object, ServiceSlot, State};
use swarm_types::{NetworkId, PortProtocol, ServiceId, TaskId};

pub(crate) type SlotAddresses = BTreeMap<IpAddr, ServiceSlot>;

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
    /// The new value of `Network::slot_addresses` for each network in which it changes.
    pub(crate) slot_addresses: BTreeMap<NetworkId, SlotAddresses>,
    /// Caches the addresses that labels ask for.
    pub(crate) fixed: BTreeMap<NetworkId, Arc<BTreeSet<IpAddr>>>,
    /// Those of `addresses` that are promised to a task because they belong to its slot.
    pub(crate) promised: BTreeMap<(NetworkId, IpAddr), TaskId>,
    /// The tasks that take the addresses of their slots if the scheduler places them.
    pub(crate) claimants: Vec<(ServiceId, SlotKey, TaskId)>,
    /// The holders of the fixed addresses for which tasks wait.
    pub(crate) blocking_holders: Vec<Key>,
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

/// Returns the changes that store the new cursors, quarantine lists and addresses of slots.
pub(crate) fn network_changes(state: &State, allocations: &Allocations) -> Vec<Change> {
    let networks: BTreeSet<NetworkId> = allocations
        .cursors
        .keys()
        .chain(allocations.quarantined.keys())
        .chain(allocations.slot_addresses.keys())
        .copied()
        .collect();

    let changed = networks.into_iter().filter_map(|id| {
        let stored = state.network(id)?;
        let mut network = (**stored).clone();
        if let Some(cursors) = allocations.cursors.get(&id) {
            network.cursors.clone_from(cursors);
        }
        if let Some(quarantined) = allocations.quarantined.get(&id) {
            network.quarantined.clone_from(quarantined);
        }
        if let Some(slot_addresses) = allocations.slot_addresses.get(&id) {
            network.slot_addresses.clone_from(slot_addresses);
        }

        if network == **stored {
            None
        } else {
            Some(Change::update(Object::Network(Arc::new(network))))
        }
    });
    changed.collect()
}
