//! Defines a stored node.

use serde::{Deserialize, Serialize};
use swarm_types::{
    Node as ApiNode, NodeId, Role, ServiceId, Timestamp, Version,
    causes::NodeCauses,
    hosts::{HostAddress, NodeHosts},
};

/// A stored node. `api.manager_status` is never stored, because leadership and reachability are
/// determined per request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Node {
    /// `api.spec.role` is the desired role.
    pub api: ApiNode,
    /// The role for which the node's certificate is issued.
    pub role: Role,
    /// The `host:port` of a manager's cluster port (2377).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manager_addr: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raft_id: Option<u64>,
    /// The expiry of the node's first certificate. It determines how long the node stays listed
    /// after its removal.
    #[serde(default)]
    pub certificate_until: Timestamp,
    /// The SHA-256 of the public key in the node's newest certificate, in hexadecimal. Only this
    /// key can renew an expired certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_digest: Option<String>,
    /// The time of the last change of `api.status.state`. The orphan and join timeouts count from
    /// here.
    #[serde(default)]
    pub state_since: Timestamp,
    /// What `api.status.message` means. [`Self::set_status_message`] sets both.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub causes: NodeCauses,
    /// The log index of the last change of `api.spec`. An operator's update is checked against it,
    /// so status changes cause no conflict. A writer that changes the spec sets it to zero, and
    /// applying fills it in.
    #[serde(default)]
    pub spec_version: Version,
    /// A unique number from 1, from which the node's VXLAN MAC address and link addresses derive.
    /// Zero until the planner allocates it.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub data_path_index: u32,
    /// The address for VXLAN traffic. `None` means the address in `api.status`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_path_addr: Option<std::net::IpAddr>,
    /// The WireGuard endpoint for encrypted networks. `None` until the agent reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tunnel: Option<swarm_types::TunnelEndpoint>,
    /// The addresses that the agent reports for its host. The tasks of restricted stacks do not
    /// reach them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub host_addresses: Vec<std::net::IpAddr>,
    /// The subnets that the host routes. New networks avoid them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub host_subnets: Vec<ipnet::IpNet>,
    /// The devices that the agent has found.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<swarm_types::NodeDevice>,
    /// Set from a refused session until the next accepted one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch_claim: Option<swarm_types::EpochClaim>,
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub hosts: NodeHosts,
    /// Each registration sets it. Without it, a leader of the previous release replaces a prepared
    /// task instead of changing its addresses.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub accepts_address_changes: bool,
    /// The replicas that the node had when its drain began. A crash loop soon removes their old
    /// tasks from the history.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drained_slots: Vec<(ServiceId, u64)>,
}

impl Node {
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.api.id
    }

    pub fn set_status_message(&mut self, message: &str, causes: NodeCauses) {
        message.clone_into(&mut self.api.status.message);
        self.causes = causes;
    }

    /// Whether the node would not act on an assignment, because its engine is silent or its agent is
    /// refused. It keeps its tasks, and gets no new ones.
    #[must_use]
    pub fn is_unresponsive(&self) -> bool {
        self.api.description.engine.unresponsive || self.causes.is_refused
    }

    /// The address of the host that registered last.
    #[must_use]
    pub fn host_address(&self) -> HostAddress {
        HostAddress { source: self.api.status.addr.clone(), data_path: self.data_path_addr }
    }
}
