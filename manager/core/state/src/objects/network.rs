//! Defines a stored network.

use super::task::Task;
use crate::collections::named_table::Named;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use swarm_types::{NetworkId, NetworkSpec, NodeId, ServiceId, Subnet, Timestamp, Version};

/// A cluster network. Only `cursors`, `quarantined`, `slot_addresses` and `removed_at` ever change.
///
/// A removed network is hidden from the API, and an operator may request its name and subnets
/// again. It stays stored until no task has an address on it and a retention time has passed. The
/// allocator therefore does not reuse its VNI or subnets while a node may still carry it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Network {
    pub id: NetworkId,
    pub version: Version,
    pub created_at: Timestamp,
    pub spec: NetworkSpec,
    pub subnets: Vec<Subnet>,
    /// The VXLAN network identifier, unique among the overlay networks. A node-local network has
    /// zero, and no subnets.
    pub vni: u32,
    /// The last allocated address of each subnet. The search for a free address starts after it, so
    /// released addresses are reused late.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cursors: Vec<std::net::IpAddr>,
    /// The addresses that a lost node may still use, each with the end of its quarantine. The
    /// allocator uses them last.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub quarantined: BTreeMap<std::net::IpAddr, Timestamp>,
    /// The address that each sticky slot has used last. It outlives the tasks of the slot.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub slot_addresses: BTreeMap<std::net::IpAddr, ServiceSlot>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed_at: Option<Timestamp>,
}

/// One replica of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSlot {
    pub service: ServiceId,
    /// Zero for a global service.
    pub number: u64,
    /// Set for a global service.
    pub node: Option<NodeId>,
}

impl Network {
    /// Whether a container on a lost node may still use an address of the task. The answer needs no
    /// clock, because the planner stores the task again when the quarantine ends.
    #[must_use]
    pub fn contests_address_of(&self, task: &Task) -> bool {
        let attachments = task.attachments.iter().filter(|own| own.network == self.id);
        attachments.flat_map(|own| &own.addresses).any(|address| {
            self.quarantined.get(&address.addr()).is_some_and(|until| task.updated_at < *until)
        })
    }

    /// Whether both versions have the same spec, subnets and VNI.
    #[must_use]
    pub fn has_same_config(&self, other: &Self) -> bool {
        self.spec == other.spec && self.subnets == other.subnets && self.vni == other.vni
    }

    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.removed_at.is_some()
    }

    /// Whether at most the cursors, the quarantine and the addresses of slots differ. They are
    /// hints for the allocator and do not raise the version.
    pub(crate) fn differs_in_hints_only(&self, other: &Self) -> bool {
        self.has_same_config(other)
            && self.created_at == other.created_at
            && self.removed_at == other.removed_at
    }
}

impl Named for Network {
    type Id = NetworkId;

    fn id(&self) -> NetworkId {
        self.id
    }

    fn name(&self) -> Option<&str> {
        (!self.is_removed()).then_some(&self.spec.name)
    }
}
