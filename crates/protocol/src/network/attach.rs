//! Requests that attach standalone containers to cluster networks.
//!
//! The agent resolves the network before it creates the container, and attaches the container
//! later. The session delivers the network's table as long as the node has an attachment. `Refused`
//! and `Ambiguous` carry Docker's error text; `Unavailable` may be retried.

use crate::{NodeNetwork, TaskAttachment};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use swarm_types::TaskId;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachRequest {
    /// Identifies the container on its host.
    pub container: String,
    /// The container's DNS name.
    pub name: String,
    /// The network's id or name.
    pub network: String,
    /// Static addresses. If the list is empty, the leader allocates addresses.
    #[serde(default)]
    pub addresses: Vec<IpAddr>,
    #[serde(default)]
    pub aliases: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum AttachResponse {
    Attached {
        /// Represents the container in the cluster state. A [`DetachRequest`] names it.
        task: TaskId,
        attachment: TaskAttachment,
        network: Box<NodeNetwork>,
    },
    Refused(String),
    Unavailable(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindNetworkRequest {
    /// An id, a name or an id prefix.
    pub network: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FindNetworkResponse {
    Found(Box<NodeNetwork>),
    Missing,
    /// The network is not attachable.
    Refused(String),
    Ambiguous(String),
    Unavailable(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DetachRequest {
    One(TaskId),
    /// Detaches all other containers of the node. A starting agent sends this.
    AllBut(Vec<TaskId>),
}
