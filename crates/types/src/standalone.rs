//! Describes a standalone container to the scheduler. The cluster state does not hold such
//! containers, so the engines report their load.

use crate::{NodeId, Platform, PortProtocol};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Begins the temporary errors of the network driver. dockerd keeps nothing but this text with a
/// container that failed to start, and the agent retries such a container.
pub const NETWORK_UNAVAILABLE: &str = "cluster network unavailable";

/// The resources that one container reserves.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerReservation {
    pub memory_bytes: i64,
    /// The published host ports with a fixed number.
    pub ports: Vec<(PortProtocol, u32)>,
}

/// The request for the node of a new container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerPlacement {
    /// In the syntax of a service's constraints.
    pub constraints: Vec<String>,
    /// `None` fits every node.
    pub platform: Option<Platform>,
    pub reservation: ContainerReservation,
    /// The nodes to choose from, with the standalone containers on them.
    pub candidates: BTreeMap<NodeId, Vec<ContainerReservation>>,
}
