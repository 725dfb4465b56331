//! Defines the response of `GET /swarm/networks/diagnose`, which compares the observed and desired
//! network state of each node. Docker has no such endpoint.

use crate::{Finding, NetworkId, NodeId, PortHandover};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The kernel and DNS state of a node, as its agent observed it before any repair.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeDiagnosis {
    #[serde(rename = "NodeID")]
    pub node_id: Option<NodeId>,
    pub hostname: String,
    /// The reason why the node gave no diagnosis. Empty if it responded.
    pub error: String,
    /// Messages for the operator about features or resources that the node lacks.
    pub problems: Vec<String>,
    /// The number of externally changed entries that the agent has repaired since it started.
    pub repaired: u64,
    /// The networks that the node needs.
    pub networks: Vec<NetworkDiagnosis>,
    /// The handovers that the node has applied, by the name of the service.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub port_handovers: BTreeMap<String, PortHandover>,
    /// Only for `swarm doctor`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<Finding>,
}

/// One network on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkDiagnosis {
    #[serde(rename = "ID")]
    pub id: Option<NetworkId>,
    pub name: String,
    /// The reason why the entries could not be read. Empty on success.
    pub error: String,
    /// The entries by kind, such as `routes`.
    pub entries: BTreeMap<String, DiagnosedEntries>,
}

/// The entries of one kind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct DiagnosedEntries {
    pub desired: u64,
    pub actual: u64,
    /// The first few desired entries that are absent or different.
    pub missing: Vec<String>,
    /// The first few observed entries that are undesired or different.
    pub unexpected: Vec<String>,
}

impl DiagnosedEntries {
    #[must_use]
    pub fn is_consistent(&self) -> bool {
        self.missing.is_empty() && self.unexpected.is_empty()
    }
}
